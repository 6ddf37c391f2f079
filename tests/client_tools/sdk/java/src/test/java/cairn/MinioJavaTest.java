package cairn;

import static cairn.Service.clientOnce;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import cairn.Service.Bucket;
import io.minio.MinioAsyncClient;
import io.minio.messages.ListPartsResult;
import io.minio.messages.Part;
import java.util.List;
import org.junit.jupiter.api.Test;
import software.amazon.awssdk.core.sync.RequestBody;
import software.amazon.awssdk.services.s3.S3Client;

/** minio-java 8 parses responses with a stricter schema than the AWS SDKs. Applications list parts to resume an upload. */
class MinioJavaTest {
    private static List<Integer> parts(MinioAsyncClient minio, String bucket, String upload, Integer marker) throws Exception {
        ListPartsResult page = minio.listPartsAsync(bucket, null, "video", 1000, marker, upload, null, null).join().result();
        assertFalse(page.isTruncated());
        return page.partList().stream().map(Part::partNumber).toList();
    }

    @Test
    void listsTheLastPageOfParts() throws Exception {
        MinioAsyncClient minio = MinioAsyncClient.builder()
                .endpoint(System.getenv("AWS_ENDPOINT_URL_S3"))
                .credentials(System.getenv("AWS_ACCESS_KEY_ID"), System.getenv("AWS_SECRET_ACCESS_KEY"))
                .build();
        try (minio; S3Client client = clientOnce(); Bucket made = new Bucket(client)) {
            String bucket = made.name;
            String upload = client.createMultipartUpload(r -> r.bucket(bucket).key("video")).uploadId();
            assertEquals(List.of(), parts(minio, bucket, upload, 0));
            for (int number : List.of(1, 2)) {
                client.uploadPart(r -> r.bucket(bucket).key("video").uploadId(upload).partNumber(number), RequestBody.fromString("part"));
            }
            assertEquals(List.of(1, 2), parts(minio, bucket, upload, null));
            assertEquals(List.of(), parts(minio, bucket, upload, 2));
            client.abortMultipartUpload(r -> r.bucket(bucket).key("video").uploadId(upload));
        }
    }
}
