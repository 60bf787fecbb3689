// Package sigv4 verifies AWS Signature Version 4 on requests for the path "/" without a
// query, which is all that SSM and STS use.
package sigv4

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/awsjson"
)

// MaxSkew is how far the time of a signature may be from the server's.
const MaxSkew = 5 * time.Minute

// Error codes.
const (
	Missing    = "MissingAuthenticationTokenException"
	Incomplete = "IncompleteSignatureException"
	Invalid    = "InvalidSignatureException"
)

const (
	algorithm  = "AWS4-HMAC-SHA256"
	timeLayout = "20060102T150405Z"
)

// A Signature is a request's claim, which Verify has yet to check.
type Signature struct {
	KeyID, Region, Service string

	time    string
	scope   []string
	headers []string
	value   []byte
}

// Parse reads the signature of a request and checks its time. It does not need the body.
func Parse(r *http.Request, now time.Time) (*Signature, error) {
	header := r.Header.Get("Authorization")
	if header == "" {
		return nil, awsjson.Errorf(Missing, "the request is not signed")
	}

	list, known := strings.CutPrefix(header, algorithm+" ")
	fields := map[string]string{}
	for field := range strings.SplitSeq(list, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		fields[name] = value
	}

	// The credential is KEY/DATE/REGION/SERVICE/aws4_request.
	credential := strings.Split(fields["Credential"], "/")
	validCredential := len(credential) == 5 && credential[4] == "aws4_request"
	value, err := hex.DecodeString(fields["Signature"])
	validValue := err == nil && len(value) == sha256.Size
	if !known || !validCredential || !validValue {
		return nil, awsjson.Errorf(Incomplete, "the Authorization header is not a signature of type %s", algorithm)
	}
	s := &Signature{
		KeyID:   credential[0],
		Region:  credential[2],
		Service: credential[3],
		time:    r.Header.Get("X-Amz-Date"),
		scope:   credential[1:],
		headers: strings.Split(fields["SignedHeaders"], ";"),
		value:   value,
	}

	// X-Amz-Target selects the operation, so it must not be replaceable.
	unsignedTarget := r.Header.Get("X-Amz-Target") != "" && !slices.Contains(s.headers, "x-amz-target")
	if !slices.Contains(s.headers, "host") || unsignedTarget {
		return nil, awsjson.Errorf(Incomplete, "the signature must cover the headers Host and X-Amz-Target")
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(s.headers)))
	if len(distinct) != len(s.headers) {
		return nil, awsjson.Errorf(Incomplete, "SignedHeaders lists a header twice")
	}

	signed, err := time.Parse(timeLayout, s.time)
	switch current := now.UTC().Format(timeLayout); {
	case err != nil || s.scope[0] != s.time[:8]:
		return nil, awsjson.Errorf(Incomplete, "X-Amz-Date must be a time such as %s, on the day of the credential's scope", current)
	case now.Sub(signed) > MaxSkew:
		return nil, awsjson.Errorf(Invalid, "Signature expired: %s is more than %.0f minutes before %s; check the clocks",
			s.time, MaxSkew.Minutes(), current)
	case signed.Sub(now) > MaxSkew:
		return nil, awsjson.Errorf(Invalid, "Signature not yet current: %s is more than %.0f minutes after %s; check the clocks",
			s.time, MaxSkew.Minutes(), current)
	}
	return s, nil
}

// Verify checks that the holder of secret signed this request and body.
func (s *Signature) Verify(r *http.Request, body []byte, secret string) error {
	canonical := sha256.New()
	fmt.Fprintf(canonical, "%s\n%s\n%s\n", r.Method, r.URL.EscapedPath(), r.URL.RawQuery)
	for _, name := range s.headers {
		fmt.Fprintf(canonical, "%s:%s\n", name, headerValue(r, name))
	}
	fmt.Fprintf(canonical, "\n%s\n%x", strings.Join(s.headers, ";"), sha256.Sum256(body))

	// A chain of HMACs over the scope derives the signing key, and one more signs the text.
	sum := []byte("AWS4" + secret)
	text := fmt.Sprintf("%s\n%s\n%s\n%x", algorithm, s.time, strings.Join(s.scope, "/"), canonical.Sum(nil))
	for _, part := range append(slices.Clone(s.scope), text) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	if !hmac.Equal(sum, s.value) {
		return awsjson.Errorf(Invalid, "the request's signature does not match: check the secret access key, and that no proxy changes the request")
	}
	return nil
}

// headerValue returns the canonical value of a header, including those that net/http takes out.
func headerValue(r *http.Request, name string) string {
	switch name {
	case "host":
		return r.Host
	case "content-length":
		return strconv.FormatInt(r.ContentLength, 10)
	}
	var values []string
	for _, v := range r.Header.Values(name) {
		values = append(values, strings.Join(strings.Fields(v), " "))
	}
	return strings.Join(values, ",")
}
