package outbound

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/lib/testcheck"
	"fleet/node/system/outbound/s3test"
)

func textObject(key, content string) S3Object {
	return S3Object{Key: key, ContentType: "text/plain", Write: func(w io.Writer) error {
		_, err := io.WriteString(w, content)
		return err
	}}
}

func TestS3AgainstRclone(t *testing.T) {
	server := s3test.Start(t)
	for i := range 1001 {
		server.Put(t, fmt.Sprint("many/", i), "")
	}
	open := func(location, secret string) *S3 {
		s, err := NewS3(S3Config{Location: location, Endpoint: server.Endpoint + "/", AccessKey: s3test.AccessKey, SecretKey: secret}, &http.Client{})
		testcheck.NoError(t, err)
		return s
	}
	s, want := open("s3://bucket", s3test.SecretKey), map[string]string{"d +/empty": ""}
	for _, name := range []string{"a b", "a+b", "100%", "%41", "größe/日本", "q?x=1&y#z", "~!*'():@=,;$"} {
		want["d +/"+name] = "content of " + name
	}
	for key, content := range want {
		testcheck.NoError(t, s.Put(t.Context(), textObject(key, content)))
	}
	stored := server.Objects(t)
	maps.DeleteFunc(stored, func(key, _ string) bool { return strings.HasPrefix(key, "many/") })
	if !maps.Equal(stored, want) {
		t.Errorf("stored %q", stored)
	}
	got := map[string]string{}
	for entry, err := range s.List(t.Context(), "d +/") {
		testcheck.NoError(t, err)
		var b strings.Builder
		_, err = s.Get(t.Context(), entry.Key, entry.Size, &b)
		testcheck.NoError(t, err)
		got[entry.Key] = b.String()
	}
	if !maps.Equal(got, want) {
		t.Errorf("read %q", got)
	}

	listed := map[string]bool{}
	for entry, err := range s.List(t.Context(), "many/") {
		testcheck.NoError(t, err)
		listed[entry.Key] = true
	}
	if len(listed) != 1001 {
		t.Errorf("listed %d objects of two pages", len(listed))
	}

	var before, after runtime.MemStats
	block := make([]byte, 1<<20)
	runtime.ReadMemStats(&before)
	testcheck.NoError(t, s.Put(t.Context(), S3Object{Key: "large", Write: func(w io.Writer) (err error) {
		for i := 0; i < 32 && err == nil; i++ {
			_, err = w.Write(block)
		}
		return err
	}}))
	n, err := s.Get(t.Context(), "large", MaxSize, io.Discard)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || n != 32<<20 || allocated > 8<<20 {
		t.Errorf("read %d bytes, allocated %d: %v", n, allocated, err)
	}

	synctest.Test(t, func(t *testing.T) { // its clock starts in the year 2000
		s, err := NewS3(S3Config{Location: server.Endpoint + "/bucket", AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey},
			&http.Client{Transport: &http.Transport{DisableKeepAlives: true}})
		testcheck.NoError(t, err)
		if err := s.Put(t.Context(), textObject("k", "v")); err == nil || !strings.Contains(err.Error(), "synchronize the clocks") {
			t.Errorf("with a wrong clock: %v", err)
		}
	})

	_, tooLarge := s.Get(t.Context(), "large", 10, io.Discard)
	calls := 0
	for want, err := range map[string]error{
		"exceeds the limit":    tooLarge,
		"check the secret key": open("s3://bucket", "wrong").Put(t.Context(), textObject("k", "v")),
		"create the bucket": func() error {
			_, err := open("s3://missing", s3test.SecretKey).Get(t.Context(), "k", 1, io.Discard)
			return err
		}(),
		"BadDigest": s.Put(t.Context(), S3Object{Key: "changing", Write: func(w io.Writer) error {
			calls++
			_, err := fmt.Fprint(w, calls)
			return err
		}}),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestS3Locations(t *testing.T) {
	for _, test := range []struct{ location, endpoint, region, want string }{
		{"s3://b-1/a b+c", "", "", "https://b-1.s3.us-east-1.amazonaws.com/a%20b%2Bc "},
		{" S3://b-1/k\n", "", "cn-north-1", "https://b-1.s3.cn-north-1.amazonaws.com.cn/k cn-north-1"},
		{"s3://b.1/k", "", "eu-west-1", "https://s3.eu-west-1.amazonaws.com/b.1/k eu-west-1"},
		{"s3://b-1/k", "Minio.example:443/", "", "https://minio.example/b-1/k "},
		{"s3://b-1", "http://[::1]:9000/s3", "garage", "http://[::1]:9000/s3/b-1 garage"},
		{"s3://b-1/k", "https://s3.eu-west-1.amazonaws.com", "", "https://s3.eu-west-1.amazonaws.com/b-1/k eu-west-1"},
		{"https://s3.amazonaws.com/b-1/a+b%2Bc", "", "", "https://b-1.s3.us-east-1.amazonaws.com/a%20b%2Bc "},
		{"https://b-1.s3.amazonaws.com/k", "", "eu-west-1", "https://b-1.s3.eu-west-1.amazonaws.com/k eu-west-1"},
		{"https://s3-us-gov-west-1.amazonaws.com/b-1/k", "", "", "https://s3-us-gov-west-1.amazonaws.com/b-1/k us-gov-west-1"},
		{"https://b-1.s3.dualstack.eu-west-1.amazonaws.com/d/", "", "", "https://b-1.s3.dualstack.eu-west-1.amazonaws.com/d/ eu-west-1"},
		{"https://b.1.s3.eu-west-1.amazonaws.com/k", "", "", "https://s3.eu-west-1.amazonaws.com/b.1/k eu-west-1"},
		{"https://minio.example:9000/b-1/k", "", "", "https://minio.example:9000/b-1/k "},
		{"b-1/k", "", "", "invalid S3 location"},
		{"https://b-1.s3.amazonaws.com/k?X-Amz-Signature=secret", "", "", "invalid S3 location"},
		{"s3://user:secret@b-1/k", "", "", "the S3 location has no valid bucket"},
		{"s3://../k", "", "", "the S3 location has no valid bucket"},
		{"s3://b-1/k", "https://user:secret@h", "", "invalid S3 endpoint"},
		{"s3://b-1/k", "", "example.org/", "invalid region"},
	} {
		b, key, err := parseS3Location(test.location, test.endpoint, test.region)
		if err != nil && (!strings.HasPrefix(err.Error(), test.want) || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%+v: %v", test, err)
		} else if got := b.url(key, nil) + " " + b.region; err == nil && got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

// handlerTransport answers requests without a network.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

func mockS3(t *testing.T, region string, h handlerTransport) *S3 {
	s, err := NewS3(S3Config{Location: "s3://b-1/d/", Region: region, AccessKey: "ACCESS", SecretKey: "SECRET"}, &http.Client{Transport: h})
	testcheck.NoError(t, err)
	return s
}

func TestS3Errors(t *testing.T) {
	for _, test := range []struct {
		status     int
		body, want string
	}{
		{400, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>", "AuthorizationHeaderMalformed (set the region to eu-west-1)"},
		{403, "<Error><Code>RequestTimeTooSkewed</Code></Error>", "synchronize the clocks"},
		{403, "<Error><Code>X</Code><Message>ACCESS\nSECRET.</Message></Error>", "X: *** ***"},
		{307, "", "redirects are not followed"},
		{502, "<html>", "status 502 Bad Gateway"},
		{200, "<html>", "did not confirm the upload"},
	} {
		err := mockS3(t, "us-east-2", func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if sum := md5.Sum(body); r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) {
				t.Errorf("Content-MD5 is %q", r.Header.Get("Content-MD5"))
			}
			w.Header().Set("Location", "https://elsewhere.invalid/")
			w.WriteHeader(test.status)
			io.WriteString(w, test.body)
		}).Put(t.Context(), textObject("k", "v"))
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got %v, want %q", err, test.want)
		}
	}
}

func TestS3GetFindsTheRegionAndRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy := true
		handler := func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Host != "b-1.s3.eu-west-1.amazonaws.com" || !strings.Contains(r.Header.Get("Authorization"), "/eu-west-1/s3/"):
				w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
				w.WriteHeader(http.StatusMovedPermanently)
			case busy:
				busy = false
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}
		_, err := mockS3(t, "", handler).Get(t.Context(), "k", 1, io.Discard)
		testcheck.NoError(t, err)
		var refusal *S3Error
		if _, err := mockS3(t, "us-east-2", handler).Get(t.Context(), "k", 1, io.Discard); !errors.As(err, &refusal) {
			t.Errorf("a specified region was replaced: %v", err)
		}
	})
}

func TestS3FolderRefusesBadListings(t *testing.T) {
	object := func(key string) string { return "<Contents><Key>" + key + "</Key></Contents>" }
	for listing, want := range map[string]string{
		object("d/../x"):   "not a valid path",
		object("d//etc/x"): "not a valid path",
		object("d/a/./b"):  "not a valid path",
		object("d/."):      "not a valid path",
		object("other/x"):  "not a valid path",
		object("d/%2E%2E/x") + "<EncodingType>url</EncodingType>":                         "not a valid path",
		"<Contents><Key>d/x</Key><Size>2000000000</Size></Contents>":                      "exceeds the limit",
		strings.Repeat(object("d/"), MaxS3Objects+1):                                      "exceeds the limit",
		"<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>": "no new continuation token",
	} {
		_, err := mockS3(t, "", func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "<ListBucketResult>"+listing+"</ListBucketResult>")
		}).listFolder(t.Context())
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: got %v, want %q", listing, err, want)
		}
	}
}

func FuzzS3Location(f *testing.F) {
	f.Add("s3://b-1/a b+%", "", "eu-west-1")
	f.Add("https://b-1.s3.amazonaws.com/a+b", "h:9000", "")
	f.Fuzz(func(t *testing.T, location, endpoint, region string) {
		b, key, err := parseS3Location(location, endpoint, region)
		if err != nil {
			return
		}
		if u, err := url.Parse(b.url(key, nil)); err == nil && (u.User != nil || u.RawQuery != "" || !strings.HasSuffix(u.Path, key)) {
			t.Errorf("key %q became %s", key, u)
		}
	})
}

func FuzzS3Page(f *testing.F) {
	f.Add([]byte("<ListBucketResult><EncodingType>url</EncodingType><Contents><Key>a+%2B</Key><Size>1</Size></Contents></ListBucketResult>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if page, err := parseS3Page(bytes.NewReader(b)); err == nil && len(page.Contents) > bytes.Count(b, []byte("Contents")) {
			t.Errorf("%d objects in %q", len(page.Contents), b)
		}
	})
}
