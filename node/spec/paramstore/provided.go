package paramstore

import "strings"

// providedByAWS explains the paths below which SSM serves values that no customer has stored.
var providedByAWS = map[string]string{
	"/aws/reference/secretsmanager/": "fleet cannot read AWS Secrets Manager: " +
		"store the secret as a SecureString under a name of your own, and read that",
	"/aws/service/": "fleet does not have AWS's public parameters: " +
		"read the value from AWS, or store it under a name of your own",
}

// WhyMissing explains why fleet lacks a name, ARN or path that exists in every AWS account. It
// returns "" for all others.
func WhyMissing(asked string) string {
	r, err := parseReference(asked)
	if err != nil {
		return "" // the operation itself reports an invalid name
	}
	for path, reason := range providedByAWS {
		if strings.HasPrefix(r.name+"/", path) {
			return reason
		}
	}
	return ""
}
