package sdk

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/feature/s3/manager"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// TestWhatVeleroAsks makes the requests of Velero's plugin for S3 (v1.14), in the order in which a backup is made, listed, read and deleted. With
// `--long` Velero itself makes them.
func TestWhatVeleroAsks(t *testing.T) {
	client := newClient(t, func(options *s3.Options) { options.UsePathStyle = true })
	bucket := newBucket(t, client)
	keys := []string{"backups/first/velero-backup.json", "backups/first/first.tar.gz", "backups/first/first-logs.gz"}
	backups := func() []string {
		var found []string
		pages := s3.NewListObjectsV2Paginator(client, &s3.ListObjectsV2Input{Bucket: bucket, Prefix: aws.String("backups/"), Delimiter: aws.String("/")})
		for pages.HasMorePages() {
			page, err := pages.NextPage(t.Context())
			must(t, err)
			for _, prefix := range page.CommonPrefixes {
				found = append(found, *prefix.Prefix)
			}
		}
		return found
	}
	equal(t, "backups before the first", 0, len(backups()))
	_, err := client.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: bucket, Key: &keys[0]})
	failsAs[*types.NotFound](t, err)
	for _, key := range keys {
		// Each comes out of a pipe of the server.
		//lint:ignore SA1019 as the plugin does
		_, err := manager.NewUploader(client).Upload(t.Context(), &s3.PutObjectInput{
			Bucket: bucket, Key: &key, Body: unseekable{strings.NewReader(key)}, ChecksumAlgorithm: types.ChecksumAlgorithmCrc32,
		})
		must(t, err)
	}
	if found := backups(); !slices.Equal(found, []string{"backups/first/"}) {
		t.Fatalf("the backups are %v", found)
	}
	equal(t, "what a backup holds", keys[0], get(t, client, &s3.GetObjectInput{Bucket: bucket, Key: &keys[0]}))
	// `velero backup logs` fetches it itself, with whatever it trusts; that is looked at where the certificate needs no telling.
	signed, err := s3.NewPresignClient(client).PresignGetObject(t.Context(), &s3.GetObjectInput{Bucket: bucket, Key: &keys[2]}, func(options *s3.PresignOptions) {
		options.Expires = 10 * time.Minute
	})
	must(t, err)
	if strings.HasPrefix(signed.URL, "http:") {
		answer, err := http.Get(signed.URL)
		must(t, err)
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		must(t, err)
		equal(t, "the log", keys[2], string(body))
	}
	for _, key := range keys {
		_, err := client.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: bucket, Key: &key})
		must(t, err)
	}
	equal(t, "backups after the last", 0, len(backups()))
}
