import com.amazonaws.HttpMethod;
import com.amazonaws.auth.EnvironmentVariableCredentialsProvider;
import com.amazonaws.client.builder.AwsClientBuilder.EndpointConfiguration;
import com.amazonaws.services.s3.AmazonS3;
import com.amazonaws.services.s3.AmazonS3ClientBuilder;
import com.amazonaws.services.s3.model.*;
import com.amazonaws.services.s3.transfer.TransferManagerBuilder;
import java.io.ByteArrayInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Date;
import java.util.List;
import java.util.Map;

/** Arguments: the endpoint, and an empty bucket that drops leading slashes. */
class AwsSdk1 {
    static final String BUCKET = "sdk-1";
    static AmazonS3 s3;

    public static void main(String[] args) throws Exception {
        s3 = AmazonS3ClientBuilder.standard()
            .withEndpointConfiguration(new EndpointConfiguration(args[0], "us-east-1"))
            .withCredentials(new EnvironmentVariableCredentialsProvider())
            .build();
        s3.createBucket(BUCKET);
        Check.equal(true, s3.doesBucketExistV2(BUCKET));
        objects();
        multipart();
        writeMetadataBack();
        var enabled = new BucketVersioningConfiguration(BucketVersioningConfiguration.ENABLED);
        s3.setBucketVersioningConfiguration(new SetBucketVersioningConfigurationRequest(BUCKET, enabled));
        writeMetadataBack();
        for (var version : s3.listVersions(BUCKET, "").getVersionSummaries()) {
            s3.deleteVersion(BUCKET, version.getKey(), version.getVersionId());
        }
        s3.deleteBucket(BUCKET);

        s3.putObject(args[1], "/dir/a", "text");
        Check.equal("text", s3.getObjectAsString(args[1], "dir/a"));
        s3.deleteObject(args[1], "/dir/a");
        Check.equal(0, s3.listObjectsV2(args[1]).getKeyCount());
    }

    static void objects() throws Exception {
        String key = "dir/a b+\u00e9";
        s3.putObject(BUCKET, key, "some text");
        s3.copyObject(BUCKET, key, BUCKET, "copy");
        Check.equal("some text", s3.getObjectAsString(BUCKET, "copy"));
        var range = s3.getObject(new GetObjectRequest(BUCKET, key).withRange(5, 8));
        Check.equal("text", new String(range.getObjectContent().readAllBytes()));
        Check.equal(key, s3.listObjects(BUCKET, "dir/").getObjectSummaries().get(0).getKey());
        var url = s3.generatePresignedUrl(BUCKET, key, new Date(System.currentTimeMillis() + 600_000), HttpMethod.GET);
        Check.equal("some text", new String(url.openStream().readAllBytes()));
        var deleted = s3.deleteObjects(new DeleteObjectsRequest(BUCKET).withKeys(key, "copy"));
        Check.equal(2, deleted.getDeletedObjects().size());
        Check.equal("NoSuchKey", Check.fails(AmazonS3Exception.class, () -> s3.getObject(BUCKET, key)).getErrorCode());
    }

    static void multipart() throws Exception {
        byte[] large = Check.random(4 * Check.PART);
        var transfers = TransferManagerBuilder.standard().withS3Client(s3).build();
        try {
            transfers.upload(BUCKET, "large", Files.write(Path.of("up"), large).toFile()).waitForCompletion();
            transfers.download(BUCKET, "large", Path.of("down").toFile()).waitForCompletion();
        } finally {
            transfers.shutdownNow(false);
        }
        Check.equal(large, Files.readAllBytes(Path.of("down")));
        Check.equal(true, s3.getObjectMetadata(BUCKET, "large").getETag().endsWith("-4"));
    }

    /** The SDK sends the response's headers back, except those that it recognizes by their spelling. */
    static void writeMetadataBack() {
        var first = new ObjectMetadata();
        first.setContentLength(1);
        first.setCacheControl("no-cache");
        first.addUserMetadata("colour", "red");
        var put = new PutObjectRequest(BUCKET, "edited", new ByteArrayInputStream(new byte[1]), first);
        s3.putObject(put.withTagging(new ObjectTagging(List.of(new Tag("team", "web")))));
        var read = s3.getObjectMetadata(BUCKET, "edited");
        Check.equal(List.of("colour"), List.copyOf(read.getUserMetadata().keySet()));
        read.addUserMetadata("shape", "round");
        s3.copyObject(new CopyObjectRequest(BUCKET, "edited", BUCKET, "edited").withNewObjectMetadata(read));
        var object = s3.getObject(BUCKET, "edited");
        s3.putObject(BUCKET, "streamed", object.getObjectContent(), object.getObjectMetadata());
        var last = s3.getObjectMetadata(BUCKET, "streamed");
        Check.equal(Map.of("colour", "red", "shape", "round"), last.getUserMetadata());
        Check.equal("no-cache", last.getCacheControl());
    }
}
