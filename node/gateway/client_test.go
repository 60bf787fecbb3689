package gateway

import (
	"crypto/sha256"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"

	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/shapes"
	"fleet/node/identity"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/testcheck"
)

// object is a JSON object in a request.
type object = map[string]any

// An awsClient calls a gateway's handler as an SDK does. Change a copy to use another region or program.
type awsClient struct {
	gateway   http.Handler
	key       *accesskey.Key
	region    string
	userAgent string
}

func newAWSClient(t *testing.T, credential identity.Credential) awsClient {
	key := &accesskey.Key{ID: "KEY", Secret: "secret", Connect: connectWith(credential)}
	findKey := func(string) (*accesskey.Key, error) { return key, nil }

	s := newServer(t.Context(), Config{Key: findKey, Log: log.New(io.Discard, "", 0)})
	t.Cleanup(s.sessions.Wait)
	return awsClient{gateway: s.routes(), key: key, region: "us-east-1"}
}

// post sends a signed request. target is empty for a service other than SSM.
func (c awsClient) post(t *testing.T, service, target, body string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/", strings.NewReader(body))
	if target != "" {
		r.Header.Set("X-Amz-Target", awsjson.TargetPrefix+target)
	}

	sum := sha256.Sum256([]byte(body))
	testcheck.NoError(t, sigv4.New().SignRequest(&sigv4.SignRequestInput{
		Request:     r,
		PayloadHash: sum[:],
		Service:     service,
		Region:      c.region,
		Credentials: credentials.Credentials{AccessKeyID: c.key.ID, SecretAccessKey: c.key.Secret},
	}))
	r.Header.Set("User-Agent", c.userAgent)

	response := httptest.NewRecorder()
	c.gateway.ServeHTTP(response, r)
	return response
}

// call makes a request that must succeed, and returns its warnings. result may be nil.
func (c awsClient) call(t *testing.T, operation string, request object, result any) string {
	t.Helper()
	response := c.post(t, "ssm", operation, shapes.Encode(request))
	if response.Code != http.StatusOK {
		t.Fatalf("%s: %s", operation, response.Body)
	}
	if result != nil {
		testcheck.NoError(t, json.Unmarshal(response.Body.Bytes(), result))
	}
	return strings.Join(response.Header().Values("Fleet-Warning"), "\n")
}

// fail makes a request that must fail, and returns the response.
func (c awsClient) fail(t *testing.T, operation string, request object) string {
	t.Helper()
	response := c.post(t, "ssm", operation, shapes.Encode(request))
	if response.Code == http.StatusOK {
		t.Fatalf("%s succeeded: %s", operation, response.Body)
	}
	return response.Body.String()
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want it to contain %q", got, want)
	}
}

func wantNoWarning(t *testing.T, warnings string) {
	t.Helper()
	if warnings != "" {
		t.Errorf("unexpected warning: %s", warnings)
	}
}
