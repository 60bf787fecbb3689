package outbound

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"

	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
)

const maxS3Listing = 16 << 20 // bytes of one page

// S3Config names a place in a bucket. Without keys, requests are anonymous: credentials
// never come from the environment or from instance metadata.
type S3Config struct {
	Location             string // s3://BUCKET/KEY, or the URL of an object or folder
	Endpoint             string // defaults to the AWS endpoint for Region
	Region               string
	AccessKey, SecretKey string
	SessionToken         string // of temporary keys
}

// S3 is a client for one bucket. It is safe for concurrent use.
type S3 struct {
	Key string // the part of the location after the bucket

	bucket bucket
	keys   credentials.Credentials
	client http.Client
}

// NewS3 returns a client that sends its requests with client. It opens no connection.
func NewS3(cfg S3Config, client *http.Client) (*S3, error) {
	b, key, err := parseS3Location(cfg.Location, cfg.Endpoint, cfg.Region)
	if err != nil {
		return nil, err
	}

	keys := credentials.Credentials{
		AccessKeyID:     strings.TrimSpace(cfg.AccessKey),
		SecretAccessKey: strings.TrimSpace(cfg.SecretKey),
		SessionToken:    cfg.SessionToken,
	}
	switch {
	case (keys.AccessKeyID == "") != (keys.SecretAccessKey == ""):
		return nil, errors.New("specify both the access key and the secret key")
	case strings.ContainsFunc(keys.AccessKeyID, func(r rune) bool { return r <= ' ' || r > '~' }):
		return nil, errors.New("the access key contains spaces or characters that are not ASCII")
	}

	s := &S3{Key: key, bucket: b, keys: keys, client: *client}
	s.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return s, nil
}

// Close ends idle connections.
func (s *S3) Close() { s.client.CloseIdleConnections() }

// S3Object is content to store.
type S3Object struct {
	Key         string
	ContentType string
	Metadata    map[string]string

	// Write produces the content. It is called twice, because the request starts with checksums.
	Write func(io.Writer) error
}

// Put stores an object in one attempt, without holding it in memory.
func (s *S3) Put(ctx context.Context, o S3Object) error {
	// Buckets with Object Lock require Content-MD5. The signature covers the SHA-256.
	weak := md5.New()
	strong := sha256.New()
	size := new(byteCounter)
	if err := o.Write(io.MultiWriter(weak, strong, size)); err != nil {
		return err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPut, s.bucket.url(o.Key, nil), nil)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", o.ContentType)
	request.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(weak.Sum(nil)))
	for name, value := range o.Metadata {
		request.Header.Set("X-Amz-Meta-"+name, value)
	}

	if *size > 0 {
		r, w := io.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.CloseWithError(o.Write(w))
		}()
		defer func() {
			_ = r.Close()
			<-done
		}()
		request.Body = r
		request.ContentLength = int64(*size)
	}

	response, err := s.send(request, s.bucket, strong.Sum(nil))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.Header.Get("ETag") == "" { // a web console or login page may accept any request
		return fmt.Errorf("%s did not confirm the upload with an ETag: check that it is the S3 endpoint", request.URL.Host)
	}
	return nil
}

type byteCounter int64

func (c *byteCounter) Write(b []byte) (int, error) {
	*c += byteCounter(len(b))
	return len(b), nil
}

// Get writes an object of at most limit bytes to w, and returns its size. On error, the caller
// must discard what was written.
func (s *S3) Get(ctx context.Context, key string, limit int64, w io.Writer) (int64, error) {
	response, err := s.get(ctx, key, nil)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()

	const tooLarge = "object %.200q exceeds the limit of %d bytes"
	if response.ContentLength > limit {
		return 0, fmt.Errorf(tooLarge, key, limit)
	}

	// The server may omit Content-Length, so read one extra byte to detect an oversized object.
	n, err := io.Copy(w, io.LimitReader(response.Body, limit+1))
	if n > limit {
		return 0, fmt.Errorf(tooLarge, key, limit)
	}
	return n, err
}

// S3Entry is an object in a listing. Its key is untrusted.
type S3Entry struct {
	Key  string
	Size int64
}

// List yields the objects whose keys start with prefix. An error is the last item.
func (s *S3) List(ctx context.Context, prefix string) iter.Seq2[S3Entry, error] {
	return func(yield func(S3Entry, error) bool) {
		query := url.Values{"list-type": {"2"}, "prefix": {prefix}, "encoding-type": {"url"}}
		for {
			page, err := s.listPage(ctx, query)
			if err != nil {
				yield(S3Entry{}, err)
				return
			}
			for _, entry := range page.Contents {
				if !yield(entry, nil) {
					return
				}
			}
			if !page.IsTruncated {
				return
			}
			query.Set("continuation-token", page.NextContinuationToken)
		}
	}
}

type s3Page struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	Contents              []S3Entry
	EncodingType          string
	IsTruncated           bool
	NextContinuationToken string
}

func (s *S3) listPage(ctx context.Context, query url.Values) (*s3Page, error) {
	response, err := s.get(ctx, "", query)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	page, err := parseS3Page(response.Body)
	if err == nil && page.IsTruncated {
		// Without a new token, List would never finish.
		next := page.NextContinuationToken
		if next == "" || next == query.Get("continuation-token") {
			err = errors.New("it is truncated and has no new continuation token")
		}
	}
	if err != nil {
		return nil, fmt.Errorf("invalid S3 listing from %s: %w", s.bucket.base.Host, err)
	}
	return page, nil
}

func parseS3Page(r io.Reader) (*s3Page, error) {
	var page s3Page
	err := xml.NewDecoder(bounded.Reader(r, maxS3Listing)).Decode(&page)
	if err != nil {
		return &page, err
	}
	if page.EncodingType != "url" {
		return &page, nil // the server ignored encoding-type, so the keys are not escaped
	}

	for i, entry := range page.Contents {
		page.Contents[i].Key, err = url.QueryUnescape(entry.Key)
		if err != nil {
			return &page, err
		}
	}
	return &page, nil
}

// get sends a GET request, and retries temporary errors as Fetch does. If no region was
// specified, it retries in the region that AWS reports for the bucket, like SSM's agent.
func (s *S3) get(ctx context.Context, key string, query url.Values) (*http.Response, error) {
	b := s.bucket
	empty := sha256.Sum256(nil)
	for attempt := 1; ; attempt++ {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, b.url(key, query), nil)
		if err != nil {
			return nil, err
		}
		response, err := s.send(request, b, empty[:])
		if err == nil {
			return response, nil
		}

		var refusal *S3Error
		if !errors.As(err, &refusal) || attempt == maxAttempts {
			return nil, err
		}
		if b.anyRegion && refusal.region != "" {
			b = awsBucket(b.name, refusal.region)
			continue
		}
		if !slices.Contains(temporary, refusal.Status) {
			return nil, err
		}
		if !sleep.For(ctx, retryDelay(attempt, refusal.retryAfter)) {
			return nil, context.Cause(ctx)
		}
	}
}

var s3Signer = sigv4.New(func(o *v4.SignerOptions) {
	o.DisableDoublePathEscape = true
	o.AddPayloadHashHeader = true
})

// send signs and sends a request. Any status but 200 is an *S3Error.
func (s *S3) send(request *http.Request, b bucket, payloadHash []byte) (*http.Response, error) {
	request.Header.Set("User-Agent", "fleet")
	request.Header.Set("Accept-Encoding", "identity") // an object with Content-Encoding: gzip stays compressed
	if s.keys.AccessKeyID != "" {
		err := s3Signer.SignRequest(&sigv4.SignRequestInput{
			Request:     request,
			PayloadHash: payloadHash,
			Credentials: s.keys,
			Service:     "s3",
			Region:      cmp.Or(b.region, defaultS3Region),
		})
		if err != nil {
			return nil, fmt.Errorf("sign the S3 request: %w", err)
		}
	}

	response, err := s.client.Do(request)
	if failure := new(url.Error); errors.As(err, &failure) {
		err = failure.Err // without the URL
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", request.URL.Host, err)
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		return nil, s.readError(response, b)
	}
	return response, nil
}
