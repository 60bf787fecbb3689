// Package sigv4 verifies AWS Signature Version 4 on requests for the path "/" without a
// query, which is all that SSM and STS use.
//
// A client hashes a canonical form of its request, and signs the hash with a key derived from
// its secret. The server repeats those steps and compares the results. The signature is in a header:
//
//	Authorization: AWS4-HMAC-SHA256 Credential=KEY/20260102/us-east-1/ssm/aws4_request,
//		SignedHeaders=host;x-amz-date;x-amz-target, Signature=HEX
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
	dateLayout = "20060102"
)

// A Signature is a request's claim, which Verify has yet to check.
type Signature struct {
	KeyID, Region, Service string

	time    string   // in timeLayout
	scope   []string // the date, the region, the service and "aws4_request"
	headers []string // names of the signed headers
	value   []byte
}

// Parse reads the signature of a request and checks its time. It does not need the body.
func Parse(r *http.Request, now time.Time) (*Signature, error) {
	header := r.Header.Get("Authorization")
	if header == "" {
		return nil, awsjson.Errorf(Missing, "the request is not signed")
	}

	list, knownAlgorithm := strings.CutPrefix(header, algorithm+" ")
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
	if !knownAlgorithm || !validCredential || !validValue {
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

	if err := s.checkTime(now); err != nil {
		return nil, err
	}
	return s, nil
}

// checkTime limits how long a captured request can be replayed.
func (s *Signature) checkTime(now time.Time) error {
	current := now.UTC().Format(timeLayout)
	scopeDate := s.scope[0]

	signed, err := time.Parse(timeLayout, s.time)
	switch {
	case err != nil || scopeDate != s.time[:len(dateLayout)]:
		return awsjson.Errorf(Incomplete, "X-Amz-Date must be a time such as %s, on the day of the credential's scope", current)
	case now.Sub(signed) > MaxSkew:
		return awsjson.Errorf(Invalid, "Signature expired: %s is more than %.0f minutes before %s; check the clocks",
			s.time, MaxSkew.Minutes(), current)
	case signed.Sub(now) > MaxSkew:
		return awsjson.Errorf(Invalid, "Signature not yet current: %s is more than %.0f minutes after %s; check the clocks",
			s.time, MaxSkew.Minutes(), current)
	}
	return nil
}

// Verify checks that the holder of secret signed this request and body.
func (s *Signature) Verify(r *http.Request, body []byte, secret string) error {
	canonical := sha256.New()
	fmt.Fprintf(canonical, "%s\n%s\n%s\n", r.Method, r.URL.EscapedPath(), r.URL.RawQuery)
	for _, name := range s.headers {
		fmt.Fprintf(canonical, "%s:%s\n", name, headerValue(r, name))
	}
	fmt.Fprintf(canonical, "\n%s\n%x", strings.Join(s.headers, ";"), sha256.Sum256(body))

	// A chain of HMACs over the scope derives the signing key.
	key := []byte("AWS4" + secret)
	for _, part := range s.scope {
		key = hmacSHA256(key, part)
	}

	stringToSign := fmt.Sprintf("%s\n%s\n%s\n%x", algorithm, s.time, strings.Join(s.scope, "/"), canonical.Sum(nil))
	if !hmac.Equal(hmacSHA256(key, stringToSign), s.value) {
		return awsjson.Errorf(Invalid, "the request's signature does not match: check the secret access key, and that no proxy changes the request")
	}
	return nil
}

func hmacSHA256(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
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
