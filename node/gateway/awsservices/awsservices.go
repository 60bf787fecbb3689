// Package awsservices holds the endpoints that the user of "fleet aws" names for services other than SSM.
// A program calls them directly, so that URLs that it presigns for hosts work too.
package awsservices

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"fleet/node/gateway/accesskey"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/system/outbound"
)

// Endpoints are the endpoints that the user named for other services.
type Endpoints struct {
	byName map[string]*url.URL // by the name in AWS_ENDPOINT_URL_NAME

	keyID, secret, token string // the user's keys for them, if any
	region               string
}

// serviceNames has the names of the AWS CLI, of signatures and of host names for each service whose
// variable is not simply one of those in capitals. The last name is that in host names.
var serviceNames = map[string][]string{
	"API_GATEWAY":                 {"apigateway"},
	"AUTO_SCALING":                {"autoscaling"},
	"CLOUDWATCH":                  {"monitoring"},
	"CLOUDWATCH_LOGS":             {"logs"},
	"CONFIG_SERVICE":              {"configservice", "config"},
	"EFS":                         {"elasticfilesystem"},
	"ELASTIC_LOAD_BALANCING_V2":   {"elbv2", "elasticloadbalancing"},
	"EVENTBRIDGE":                 {"events"},
	"RESOURCE_GROUPS_TAGGING_API": {"resourcegroupstaggingapi", "tagging"},
	"ROUTE_53":                    {"route53"},
	"S3":                          {"s3api", "s3"},
	"S3_CONTROL":                  {"s3control", "s3-control"},
	"SECRETS_MANAGER":             {"secretsmanager"},
	"SFN":                         {"stepfunctions", "states"},
}

var serviceName = lazyregexp.New(`^[a-z][a-z0-9_-]{1,63}$`)

func serviceVariable(name string) string {
	for variable, names := range serviceNames {
		if slices.Contains(names, name) {
			return variable
		}
	}
	return strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

func isServiceEndpoint(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasExtras := u.User != nil || u.RawQuery != "" || u.Fragment != ""
	return isHTTP && u.Hostname() != "" && !hasExtras
}

// Parse reads values of the form NAME[,NAME...]=URL. With ownKeys, it also takes the access key in env.
// Its errors do not quote a URL, which may have a password.
func Parse(values, env []string, ownKeys bool) (Endpoints, error) {
	s := Endpoints{
		byName: map[string]*url.URL{},
		region: Region(env),
	}
	for _, value := range values {
		names, address, _ := strings.Cut(value, "=")
		endpoint, err := url.Parse(strings.TrimRight(strings.TrimSpace(address), "/"))
		if err != nil || !isServiceEndpoint(endpoint) {
			return s, errors.New("--service requires NAME=URL, with an http:// or https:// URL that has no user or query")
		}

		for name := range strings.SplitSeq(strings.ToLower(names), ",") {
			name = strings.TrimSpace(name)
			switch old := s.byName[serviceVariable(name)]; {
			case !serviceName.MatchString(name):
				return s, errors.New("--service requires NAME=URL, with the name of a service such as s3 or iam")
			case name == "ssm":
				return s, errors.New("--service cannot name ssm, which fleet serves")
			case old != nil && *old != *endpoint:
				return s, fmt.Errorf("--service names two endpoints for %s", name)
			}
			s.byName[serviceVariable(name)] = endpoint
		}
	}

	if !ownKeys {
		return s, nil
	}
	s.keyID = FirstVariable(env, "AWS_ACCESS_KEY_ID")
	s.secret = FirstVariable(env, "AWS_SECRET_ACCESS_KEY")
	s.token = FirstVariable(env, "AWS_SESSION_TOKEN")
	if len(values) == 0 || s.keyID == "" || s.secret == "" {
		return s, errors.New("--service-keys requires --service, and the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	return s, nil
}

// URL returns the endpoint of a service, or nil. name is as in AWS_ENDPOINT_URL_NAME.
func (e Endpoints) URL(name string) *url.URL { return e.byName[name] }

// OwnKey returns the user's access key for the endpoints. It is empty without --service-keys.
func (e Endpoints) OwnKey() (id, secret string) { return e.keyID, e.secret }

// Environment returns the variables that send a program's requests to the endpoints.
func (e Endpoints) Environment(inherited []string) (env []string) {
	for _, variable := range slices.Sorted(maps.Keys(e.byName)) {
		env = append(env, "AWS_ENDPOINT_URL_"+variable+"="+e.byName[variable].String())
	}
	if bundle := FirstVariable(inherited, "AWS_CA_BUNDLE"); bundle != "" && env != nil {
		env = append(env, "AWS_CA_BUNDLE="+bundle)
	}
	if e.token != "" {
		env = append(env, "AWS_SESSION_TOKEN="+e.token)
	}
	return env
}

// Covers reports whether a host is that of an endpoint, or a bucket at it.
func (e Endpoints) Covers(host string) bool {
	host = strings.ToLower(host)
	for variable, endpoint := range e.byName {
		own := strings.ToLower(endpoint.Hostname())
		isBucket := variable == "S3" && strings.HasSuffix(host, "."+own)
		if host == own || isBucket {
			return true
		}
	}
	return false
}

// ForBotocore returns the endpoints in the form of botocore's endpoints.json.
func (e Endpoints) ForBotocore() map[string]any {
	all := map[string]any{}
	for variable, endpoint := range e.byName {
		name := strings.ToLower(strings.ReplaceAll(variable, "_", "-"))
		if names := serviceNames[variable]; names != nil {
			name = names[len(names)-1]
		}
		all[name] = map[string]any{
			"endpoints": map[string]any{},
			"defaults": map[string]any{
				"hostname":  endpoint.Host + endpoint.EscapedPath(),
				"protocols": []string{endpoint.Scheme},
			},
		}
	}
	return all
}

// GetObject writes an object of at most limit bytes from the S3 endpoint to w, and returns its size.
func (e Endpoints) GetObject(ctx context.Context, signer *accesskey.Key, bucket, key string, limit int64, w io.Writer) (int64, error) {
	endpoint := e.byName["S3"]
	if endpoint == nil {
		return 0, awsjson.Invalidf("cannot read s3://%.100s/%.200s, because fleet has no S3 endpoint", bucket, key).
			WithHint("name one with: fleet aws --service s3=URL")
	}

	s3, err := outbound.NewS3(outbound.S3Config{
		Location:     "s3://" + bucket,
		Endpoint:     endpoint.String(),
		Region:       e.region,
		AccessKey:    signer.ID,
		SecretKey:    signer.Secret,
		SessionToken: e.token,
	}, &http.Client{Transport: http.DefaultTransport.(*http.Transport).Clone()})
	if err != nil {
		return 0, awsjson.Invalidf("%v", err)
	}
	defer s3.Close()
	return s3.Get(ctx, key, limit, w)
}

const defaultClientRegion = "us-east-1"

// FirstVariable returns the value of the first of the names that is not empty in env.
func FirstVariable(env []string, names ...string) string {
	for _, name := range names {
		for _, variable := range env {
			if value, found := strings.CutPrefix(variable, name+"="); found && value != "" {
				return value
			}
		}
	}
	return ""
}

// Region returns the region that env selects, or the default.
func Region(env []string) string {
	return cmp.Or(FirstVariable(env, "AWS_REGION", "AWS_DEFAULT_REGION"), defaultClientRegion)
}
