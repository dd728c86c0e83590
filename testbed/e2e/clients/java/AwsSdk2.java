import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider;
import software.amazon.awssdk.core.async.AsyncRequestBody;
import software.amazon.awssdk.core.sync.RequestBody;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.s3.S3AsyncClient;
import software.amazon.awssdk.services.s3.S3Client;
import software.amazon.awssdk.services.s3.model.*;
import software.amazon.awssdk.services.s3.presigner.S3Presigner;

/** Arguments: the endpoint, and an empty bucket that drops leading slashes. */
class AwsSdk2 {
    static final String BUCKET = "sdk-2";
    static final EnvironmentVariableCredentialsProvider KEYS = EnvironmentVariableCredentialsProvider.create();
    static URI endpoint;
    static S3Client s3;

    public static void main(String[] args) throws Exception {
        endpoint = URI.create(args[0]);
        s3 = S3Client.builder().endpointOverride(endpoint).region(Region.US_EAST_1).credentialsProvider(KEYS).build();
        s3.createBucket(it -> it.bucket(BUCKET));
        objects();
        multipart();
        var listed = s3.listObjectsV2Paginator(it -> it.bucket(BUCKET).maxKeys(1)).contents().stream();
        var keys = listed.map(object -> ObjectIdentifier.builder().key(object.key()).build()).toList();
        Check.equal(4, s3.deleteObjects(it -> it.bucket(BUCKET).delete(all -> all.objects(keys))).deleted().size());
        s3.deleteBucket(it -> it.bucket(BUCKET));

        s3.putObject(it -> it.bucket(args[1]).key("/dir/a"), RequestBody.fromString("text"));
        Check.equal("text", s3.getObjectAsBytes(it -> it.bucket(args[1]).key("dir/a")).asUtf8String());
        s3.deleteObject(it -> it.bucket(args[1]).key("/dir/a"));
        Check.equal(0, s3.listObjectsV2(it -> it.bucket(args[1])).keyCount());
    }

    static void objects() throws Exception {
        String key = "dir/a b+\u00e9";
        var put = PutObjectRequest.builder().bucket(BUCKET).key(key).metadata(Map.of("colour", "red"));
        var once = put.tagging("team=web").ifNoneMatch("*").build();
        s3.putObject(once, RequestBody.fromString("some text"));
        Check.equal(412, Check.fails(S3Exception.class, () -> s3.putObject(once, RequestBody.empty())).statusCode());
        s3.copyObject(it -> it.sourceBucket(BUCKET).sourceKey(key).destinationBucket(BUCKET).destinationKey("copy"));
        Check.equal(Map.of("colour", "red"), s3.headObject(it -> it.bucket(BUCKET).key("copy")).metadata());
        Check.equal("web", s3.getObjectTagging(it -> it.bucket(BUCKET).key("copy")).tagSet().get(0).value());
        Check.equal("text", s3.getObjectAsBytes(it -> it.bucket(BUCKET).key(key).range("bytes=5-")).asUtf8String());
        Check.fails(NoSuchKeyException.class, () -> s3.headObject(it -> it.bucket(BUCKET).key("none")));
        var signer = S3Presigner.builder().endpointOverride(endpoint).region(Region.US_EAST_1).credentialsProvider(KEYS);
        var signed = signer.build().presignGetObject(
            it -> it.signatureDuration(Duration.ofMinutes(10)).getObjectRequest(get -> get.bucket(BUCKET).key(key)));
        Check.equal("some text", new String(signed.url().openStream().readAllBytes()));
    }

    static void multipart() {
        byte[] large = Check.random(4 * Check.PART);
        var builder = S3AsyncClient.builder().endpointOverride(endpoint).region(Region.US_EAST_1);
        try (var parallel = builder.credentialsProvider(KEYS).multipartEnabled(true).build()) {
            parallel.putObject(it -> it.bucket(BUCKET).key("large"), AsyncRequestBody.fromBytes(large)).join();
            parallel.copyObject(
                it -> it.sourceBucket(BUCKET).sourceKey("large").destinationBucket(BUCKET).destinationKey("large-copy")
            ).join();
        }
        for (String key : List.of("large", "large-copy")) {
            var read = s3.getObjectAsBytes(it -> it.bucket(BUCKET).key(key));
            Check.equal(large, read.asByteArray());
            Check.equal(true, read.response().eTag().contains("-"));
        }
    }
}
