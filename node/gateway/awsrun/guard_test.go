package awsrun

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet/node/gateway/awsservices"
	"fleet/node/lib/testcheck"
)

// Terraform asks S3 Control for the tags of each bucket, at a host name that cannot resolve.
func TestGuardServesS3Control(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "served") }))
	defer service.Close()
	for name, want := range map[string]string{"s3": "<Code>MethodNotAllowed</Code>", "s3control": "served"} {
		g, response := newGuard(nil, nil), httptest.NewRecorder()
		var err error
		g.services, err = awsservices.Parse([]string{name + "=" + service.URL}, nil, false)
		testcheck.NoError(t, err)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://000000000000.127.0.0.1:1/v20180820/tags/bucket", nil)
		r.Header.Set("Proxy-Authorization", proxyAuthorization(g.address.User))
		if g.ServeHTTP(response, r); !strings.Contains(response.Body.String(), want) {
			t.Errorf("%s: %s", name, response.Body)
		}
	}
}

func TestAWSHosts(t *testing.T) {
	for host, want := range map[string]bool{
		"ssm.us-east-1.amazonaws.com": true, "SSM.cn-north-1.AMAZONAWS.com.cn.": true, "ssm.eu-west-1.api.aws": true, "amazonaws.com": true,
		"notamazonaws.com": false, "amazonaws.com.example": false, "registry.opentofu.org": false, "": false,
	} {
		if got := isAWSHost(host); got != want {
			t.Errorf("isAWSHost(%q) = %v", host, got)
		}
	}
}

func TestNoProxyEntriesThatCoverAWS(t *testing.T) {
	for entry, want := range map[string]bool{
		"*": true, ".": true, "": true, "com": true, ".com": true, "*.com": true, "aws.com": true, "AmazonAWS.com:443": true,
		"ssm.us-east-1.amazonaws.com.": true, "ssm.*": true, "*.api.aws": true,
		"example.com": false, "*.corp": false, "10.0.0.0/8": false, "::1": false, "git.corp:8443": false,
	} {
		if got := mayCoverAWS(entry); got != want {
			t.Errorf("mayCoverAWS(%q) = %v", entry, got)
		}
	}
}
