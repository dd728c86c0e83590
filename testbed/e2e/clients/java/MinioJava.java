import io.minio.*;
import io.minio.errors.ErrorResponseException;
import io.minio.http.Method;
import io.minio.messages.DeleteObject;
import io.minio.messages.Part;
import java.io.ByteArrayInputStream;
import java.net.URL;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** Arguments: the endpoint, and an empty bucket that drops leading slashes. */
class MinioJava {
    static final String BUCKET = "minio-java";
    static MinioClient s3;

    public static void main(String[] args) throws Exception {
        String user = System.getenv("AWS_ACCESS_KEY_ID");
        String secret = System.getenv("AWS_SECRET_ACCESS_KEY");
        s3 = MinioClient.builder().endpoint(args[0]).credentials(user, secret).build();
        s3.makeBucket(MakeBucketArgs.builder().bucket(BUCKET).build());
        objects();
        completeWithListedParts(MinioAsyncClient.builder().endpoint(args[0]).credentials(user, secret).build());
        var keys = new ArrayList<DeleteObject>();
        for (var item : s3.listObjects(ListObjectsArgs.builder().bucket(BUCKET).recursive(true).build())) {
            keys.add(new DeleteObject(item.get().objectName()));
        }
        Check.equal(3, keys.size());
        var errors = s3.removeObjects(RemoveObjectsArgs.builder().bucket(BUCKET).objects(keys).build());
        Check.equal(false, errors.iterator().hasNext());
        s3.removeBucket(RemoveBucketArgs.builder().bucket(BUCKET).build());

        put(args[1], "/dir/a", new byte[1], Map.of());
        Check.equal(new byte[1], get(args[1], "dir/a"));
        s3.removeObject(RemoveObjectArgs.builder().bucket(args[1]).object("/dir/a").build());
        Check.fails(ErrorResponseException.class, () -> get(args[1], "dir/a"));
        // OkHttp's idle threads would keep the process alive for a minute.
        System.exit(0);
    }

    static void objects() throws Exception {
        String key = "dir/a b+\u00e9";
        byte[] large = Check.random(2 * Check.PART + 1);
        var once = Map.of("If-None-Match", "*", "x-amz-meta-colour", "red");
        put(BUCKET, key, large, once);
        var refused = Check.fails(ErrorResponseException.class, () -> put(BUCKET, key, large, once));
        Check.equal("PreconditionFailed", refused.errorResponse().code());
        var stat = s3.statObject(StatObjectArgs.builder().bucket(BUCKET).object(key).build());
        Check.equal(Map.of("colour", "red"), stat.userMetadata());
        var source = CopySource.builder().bucket(BUCKET).object(key).build();
        s3.copyObject(CopyObjectArgs.builder().bucket(BUCKET).object("copy").source(source).build());
        s3.setObjectTags(SetObjectTagsArgs.builder().bucket(BUCKET).object("copy").tags(Map.of("team", "web")).build());
        var tags = s3.getObjectTags(GetObjectTagsArgs.builder().bucket(BUCKET).object("copy").build());
        Check.equal(Map.of("team", "web"), tags.get());
        var sources = List.of(ComposeSource.builder().bucket(BUCKET).object(key).offset(1L).length(10L).build());
        s3.composeObject(ComposeObjectArgs.builder().bucket(BUCKET).object("copy").sources(sources).build());
        Check.equal(java.util.Arrays.copyOfRange(large, 1, 11), get(BUCKET, "copy"));
        var link = GetPresignedObjectUrlArgs.builder().method(Method.GET).bucket(BUCKET).object(key).build();
        Check.equal(large, new URL(s3.getPresignedObjectUrl(link)).openStream().readAllBytes());
    }

    /** The listed parts have a size and a time, which the client sends back. */
    static void completeWithListedParts(MinioAsyncClient client) throws Exception {
        byte[] body = Check.random(10);
        String id = client.createMultipartUploadAsync(BUCKET, null, "listed", null, null).get().result().uploadId();
        client.uploadPartAsync(BUCKET, null, "listed", body, body.length, id, 1, null, null).get();
        var parts = client.listPartsAsync(BUCKET, null, "listed", 1000, 0, id, null, null).get().result().partList();
        client.completeMultipartUploadAsync(BUCKET, null, "listed", id, parts.toArray(new Part[0]), null, null).get();
        Check.equal(body, get(BUCKET, "listed"));
    }

    static void put(String bucket, String key, byte[] body, Map<String, String> headers) throws Exception {
        var put = PutObjectArgs.builder().bucket(bucket).object(key).headers(headers);
        s3.putObject(put.stream(new ByteArrayInputStream(body), body.length, -1).build());
    }

    static byte[] get(String bucket, String key) throws Exception {
        return s3.getObject(GetObjectArgs.builder().bucket(bucket).object(key).build()).readAllBytes();
    }
}
