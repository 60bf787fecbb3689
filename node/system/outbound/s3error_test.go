package outbound

import (
	"net/http"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestS3ErrorsMaskCredentials(t *testing.T) {
	s, err := NewS3(S3Config{Location: "s3://bucket/key", AccessKey: "ACCESS", SecretKey: "SECRET", SessionToken: "TOKEN"}, new(http.Client))
	testcheck.NoError(t, err)

	if got, want := s.printable("bad ACCESS, SECRET or TOKEN"), "bad ***, *** or ***"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
