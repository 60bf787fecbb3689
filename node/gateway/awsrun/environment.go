package awsrun

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/awsservices"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/rmtree"
)

// harmlessSettings are the prefixes of the AWS variables that a command inherits. All others are
// removed, so that a setting of a future SDK cannot redirect it either.
var harmlessSettings = []string{"AWS_CLI_", "AWS_DEFAULT_OUTPUT=", "AWS_PAGER=", "AWS_MAX_ATTEMPTS=", "AWS_RETRY_MODE="}

// clientEnvironment replaces the AWS setup in env with a gateway and its key. The last of
// several values of a variable counts.
func clientEnvironment(env []string, gateway string, key *accesskey.Key) []string {
	region := awsservices.Region(env)
	kept := slices.DeleteFunc(slices.Clone(env), isAWSSetup)
	return append(kept,
		"AWS_ENDPOINT_URL=http://"+gateway,
		"AWS_ACCESS_KEY_ID="+key.ID,
		"AWS_SECRET_ACCESS_KEY="+key.Secret,
		"AWS_REGION="+region,
		"AWS_DEFAULT_REGION="+region,
		"AWS_STS_REGIONAL_ENDPOINTS=regional",
		"AWS_S3_US_EAST_1_REGIONAL_ENDPOINT=regional",
		"AWS_EC2_METADATA_DISABLED=true",
		"AWS_CONFIG_FILE="+os.DevNull,
		"AWS_SHARED_CREDENTIALS_FILE="+os.DevNull,
		"BOTO_CONFIG="+os.DevNull,
	)
}

// isAWSSetup reports whether NAME=VALUE could give a client another endpoint or other credentials.
func isAWSSetup(variable string) bool {
	variable = strings.ToUpper(variable) // Windows ignores case
	name, _, _ := strings.Cut(variable, "=")
	switch {
	case strings.HasPrefix(name, "AWS_"):
		return !slices.ContainsFunc(harmlessSettings, func(prefix string) bool { return strings.HasPrefix(variable, prefix) })
	case strings.HasPrefix(name, "TF_AWS_"):
		return strings.HasSuffix(name, "_ENDPOINT")
	}
	return slices.Contains([]string{"AMAZON_ACCESS_KEY_ID", "AMAZON_SECRET_ACCESS_KEY", "AMAZON_SESSION_TOKEN", "EC2_URL"}, name)
}

// botocoreEndpoints puts all services but the listed ones at one address, in every region.
const botocoreEndpoints = `{"version": 3, "partitions": [{
  "partition": "aws", "partitionName": "fleet", "dnsSuffix": "invalid", "regionRegex": ".*", "regions": {}, "services": %s,
  "defaults": {"hostname": %q, "protocols": ["http"], "signatureVersions": ["v4"]}
}]}`

// writeBotocoreData creates a temporary directory for AWS_DATA_PATH, with endpoint data that
// points to the gateway. Versions of boto3 and the AWS CLI that predate AWS_ENDPOINT_URL need
// it.
func writeBotocoreData(gateway string, services awsservices.Endpoints) (dir string, err error) {
	if dir, err = os.MkdirTemp("", "fleet-aws-"); err != nil {
		return "", err
	}
	endpoints := fmt.Appendf(nil, botocoreEndpoints, shapes.Encode(services.ForBotocore()), gateway)
	if err := os.WriteFile(filepath.Join(dir, "endpoints.json"), endpoints, 0o600); err != nil {
		return "", errors.Join(err, rmtree.All(dir))
	}
	return dir, nil
}
