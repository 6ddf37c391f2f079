// The stock client of `cargo xtask bench --clusters`: minio-go with its default settings. It takes the options of
// cairn-load, prints the same line of JSON and verifies every byte that it reads.
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	// The number of distinct bodies. They overlap in memory at one-byte offsets.
	bodies = 1024
	// A connection stops after this many failed requests.
	failuresMax = 20
	// How long the last requests may take after the end of the run.
	drainTimeout = 2 * time.Minute
	readBytes    = 256 << 10
)

var (
	endpoint    = flag.String("endpoint", "", "the service's plain HTTP address, as HOST:PORT")
	bucket      = flag.String("bucket", "", "the bucket")
	prefix      = flag.String("prefix", "", "the text before the number in each key")
	first       = flag.Int("first", 0, "the number of the first object to write")
	objects     = flag.Int("objects", 1, "the number of existing objects, or the maximum to write")
	size        = flag.Int("bytes", 4096, "the size of each object")
	partSize    = flag.Uint64("part-bytes", 0, "the size of each part of an upload, instead of the default")
	rangeSize   = flag.Int("range-bytes", 0, "read a random range of this size, instead of the whole object")
	class       = flag.String("storage-class", "", "the storage class of new objects")
	connections = flag.Int("connections", 1, "the number of requests in flight")
	seconds     = flag.Float64("seconds", 3600, "stop starting requests after this many seconds")
)

// errDone means that no work is left.
var errDone = errors.New("done")

type load struct {
	client *minio.Client
	pool   []byte
	next   atomic.Int64
}

// A request may use the buffer, which belongs to its connection.
type request func(ctx context.Context, buffer []byte) error

func (l *load) object(number int) (key string, body []byte) {
	return fmt.Sprintf("%s%08d", *prefix, number), l.pool[number%bodies:][:*size]
}

func (l *load) createBucket(ctx context.Context, _ []byte) error {
	if l.next.Add(1) > 1 {
		return errDone
	}
	return l.client.MakeBucket(ctx, *bucket, minio.MakeBucketOptions{})
}

func (l *load) put(ctx context.Context, _ []byte) error {
	index := int(l.next.Add(1)) - 1
	if index >= *objects {
		return errDone
	}
	key, body := l.object(*first + index)
	options := minio.PutObjectOptions{PartSize: *partSize, StorageClass: *class}
	_, err := l.client.PutObject(ctx, *bucket, key, bytes.NewReader(body), int64(len(body)), options)
	return err
}

func (l *load) get(ctx context.Context, buffer []byte) error {
	key, expected := l.object(rand.IntN(*objects))
	var options minio.GetObjectOptions
	if *rangeSize > 0 {
		start := rand.IntN(*size - *rangeSize)
		expected = expected[start:][:*rangeSize]
		if err := options.SetRange(int64(start), int64(start+*rangeSize-1)); err != nil {
			return err
		}
	}
	object, err := l.client.GetObject(ctx, *bucket, key, options)
	if err != nil {
		return err
	}
	defer object.Close()
	for {
		count, err := object.Read(buffer)
		if !bytes.HasPrefix(expected, buffer[:count]) {
			return fmt.Errorf("%s has wrong bytes", key)
		}
		expected = expected[count:]
		switch {
		case err == io.EOF && len(expected) == 0:
			return nil
		case err != nil:
			return fmt.Errorf("%s, with %d bytes left: %w", key, len(expected), err)
		}
	}
}

// run repeats the request on every connection and returns the report.
func run(send request) map[string]any {
	var (
		mutex        sync.Mutex
		group        sync.WaitGroup
		latencies    []time.Duration
		failed       int
		firstFailure string
	)
	duration := time.Duration(*seconds * float64(time.Second))
	ctx, cancel := context.WithTimeout(context.Background(), duration+drainTimeout)
	defer cancel()
	started, cpu := time.Now(), ownCPU()
	for range *connections {
		group.Add(1)
		go func() {
			defer group.Done()
			buffer := make([]byte, readBytes)
			for failures := 0; failures < failuresMax && time.Since(started) < duration; {
				sent := time.Now()
				err := send(ctx, buffer)
				if err == errDone {
					return
				}
				mutex.Lock()
				if err == nil {
					latencies = append(latencies, time.Since(sent))
				} else {
					if failed == 0 {
						firstFailure = err.Error()
					}
					failed++
					failures++
				}
				mutex.Unlock()
			}
		}()
	}
	group.Wait()
	elapsed := time.Since(started)
	slices.Sort(latencies)
	return map[string]any{
		"requests":        len(latencies),
		"failed":          failed,
		"first_failure":   firstFailure,
		"bytes":           len(latencies) * cmp.Or(*rangeSize, *size),
		"seconds":         elapsed.Seconds(),
		"p50_us":          percentile(latencies, 50).Microseconds(),
		"p99_us":          percentile(latencies, 99).Microseconds(),
		"own_cpu_seconds": (ownCPU() - cpu).Seconds(),
	}
}

func percentile(sorted []time.Duration, percent int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[(len(sorted)*percent+99)/100-1]
}

func ownCPU() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func main() {
	// Options come both before and after the operation.
	flag.Parse()
	operation := flag.Arg(0)
	if operation == "" || flag.CommandLine.Parse(flag.Args()[1:]) != nil {
		log.Fatal("name an operation: create-bucket, put or get")
	}
	keys := credentials.NewStaticV4(os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"), "")
	// Without a region, the first requests would also look up the bucket's location.
	client, err := minio.New(*endpoint, &minio.Options{Creds: keys, Region: "us-east-1"})
	if err != nil {
		log.Fatal(err)
	}
	l := &load{client: client, pool: make([]byte, *size+bodies)}
	// The seed is fixed, so a later run can verify these bodies. Read never fails.
	_, _ = rand.NewChaCha8([32]byte{}).Read(l.pool)
	send := map[string]request{"create-bucket": l.createBucket, "put": l.put, "get": l.get}[operation]
	if send == nil {
		log.Fatalf("unknown operation %q; choose from create-bucket, put, get", operation)
	}
	if err := json.NewEncoder(os.Stdout).Encode(run(send)); err != nil {
		log.Fatal(err)
	}
}
