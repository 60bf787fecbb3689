package outbound

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode"

	"fleet/node/lib/bounded"
)

// S3Error is a server's refusal of a request. Its text contains no credentials.
type S3Error struct {
	Status int
	Code   string // such as NoSuchKey; empty if the server sent none

	text       string
	region     string // the bucket's region, if the request used a different one
	retryAfter string
}

func (e *S3Error) Error() string { return e.text }

// Permanent reports whether retrying is pointless, because the object is too large or its key
// is too long.
func (e *S3Error) Permanent() bool { return e.Code == "EntityTooLarge" || e.Code == "KeyTooLongError" }

// maxS3Skew is how far the time of a signature can be from the server's.
const maxS3Skew = 15 * time.Minute

var s3Hints = map[string]string{
	"NoSuchBucket":          "create the bucket, or check its name and the endpoint",
	"RequestTimeTooSkewed":  "synchronize the clocks of this host and the server",
	"InvalidAccessKeyId":    "check the access key and the endpoint",
	"SignatureDoesNotMatch": "check the secret key and the region",
	"AccessDenied":          "check the permissions of the access key",
}

// readError converts a failed response to an error, with a remedy if one is known. S3 sends a body
// such as <Error><Code>NoSuchBucket</Code><Message>...</Message></Error>.
func (s *S3) readError(response *http.Response, b bucket) *S3Error {
	const maxBody = 64 << 10
	var body struct{ Code, Message, Region string }
	_ = xml.NewDecoder(bounded.Reader(response.Body, maxBody)).Decode(&body) // a proxy's error is not XML

	e := &S3Error{Status: response.StatusCode, Code: body.Code, retryAfter: response.Header.Get("Retry-After")}
	code := cmp.Or(body.Code, fmt.Sprint("status ", e.Status, " ", http.StatusText(e.Status)))
	e.text = fmt.Sprintf("bucket %s at %s: %s", b.name, b.base.Host, s.printable(code))
	if body.Message != "" {
		e.text += ": " + s.printable(strings.TrimSuffix(body.Message, "."))
	}

	// S3 answers a request for the wrong region with a redirect or with 400, and names the right one.
	region := cmp.Or(response.Header.Get("X-Amz-Bucket-Region"), body.Region)
	otherRegion := regionName.MatchString(region) && region != cmp.Or(b.region, defaultS3Region)
	if e.Status <= http.StatusBadRequest && otherRegion {
		e.region = region
	}

	if hint := s.hintFor(e, response); hint != "" {
		e.text += " (" + hint + ")"
	}
	return e
}

// hintFor returns the most specific remedy for an error, or "".
func (s *S3) hintFor(e *S3Error, response *http.Response) string {
	anonymous := s.keys.AccessKeyID == ""
	switch {
	case e.region != "":
		return "set the region to " + s.printable(e.region)
	case e.Status < http.StatusBadRequest: // a redirect
		return "check the endpoint and the region; redirects are not followed"
	case e.Status <= http.StatusForbidden && anonymous:
		return "the request was anonymous; specify an access key and a secret key"
	case e.Code == "AccessDenied" && showsClockSkew(response):
		return s3Hints["RequestTimeTooSkewed"] // some servers report it as AccessDenied
	}
	return s3Hints[e.Code]
}

// showsClockSkew reports whether the server's clock is too far from this host's to accept a signature.
func showsClockSkew(response *http.Response) bool {
	date, err := http.ParseTime(response.Header.Get("Date"))
	return err == nil && time.Since(date).Abs() > maxS3Skew
}

// printable shortens a server's text and removes control characters and credentials from it.
func (s *S3) printable(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)

	for _, credential := range []string{s.keys.SessionToken, s.keys.SecretAccessKey, s.keys.AccessKeyID} {
		if credential != "" {
			text = strings.ReplaceAll(text, credential, "***")
		}
	}
	return fmt.Sprintf("%.200s", text)
}
