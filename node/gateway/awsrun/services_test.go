package awsrun

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/gateway/awsservices"
	"fleet/node/lib/testcheck"
)

func TestParseServices(t *testing.T) {
	s, err := awsservices.Parse([]string{"S3, logs=https://s3.eu-north-1.amazonaws.com/", "resource-groups=http://127.0.0.1:5000"}, nil, false)
	testcheck.NoError(t, err)
	want := []string{
		"AWS_ENDPOINT_URL_CLOUDWATCH_LOGS=https://s3.eu-north-1.amazonaws.com", "AWS_ENDPOINT_URL_RESOURCE_GROUPS=http://127.0.0.1:5000",
		"AWS_ENDPOINT_URL_S3=https://s3.eu-north-1.amazonaws.com",
	}
	if got := s.Environment([]string{"AWS_SESSION_TOKEN=mine"}); !slices.Equal(got, want) {
		t.Errorf("environment: %q", got)
	}
	for host, want := range map[string]bool{"logs.s3.eu-north-1.amazonaws.com": true, "S3.eu-north-1.amazonaws.com": true, "ssm.eu-north-1.amazonaws.com": false} {
		if s.Covers(host) != want {
			t.Errorf("covers(%s) is %t", host, !want)
		}
	}
	for _, bad := range []string{"s3", "s3=localhost:9000", "=http://a", "ssm=http://a", "s3=http://me:hunter2@a", "http://me:hunter2@a/?b=http://a", "s3=http://a s3api=http://b"} {
		if _, err := awsservices.Parse(strings.Fields(bad), nil, false); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", bad, err)
		}
	}
	if _, err := awsservices.Parse([]string{"s3=http://a"}, []string{"AWS_ACCESS_KEY_ID=own"}, true); err == nil {
		t.Error("accepted --service-keys without a secret")
	}
}

func FuzzParseServices(f *testing.F) {
	f.Add("iam,s3=http://127.0.0.1:5000/base")
	f.Fuzz(func(t *testing.T, value string) {
		s, err := awsservices.Parse([]string{value}, nil, false)
		for _, variable := range s.Environment(nil) {
			if err == nil && (strings.HasPrefix(variable, "AWS_ENDPOINT_URL_SSM=") || !strings.Contains(variable, "=http")) {
				t.Errorf("%q gives %q", value, variable)
			}
		}
	})
}
