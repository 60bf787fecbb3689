package gateway

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/ssm"
)

// An access key with an hour left creates an activation for ten days. The API must report that it ends
// with the key, but Terraform must not see a change of its configuration.
func TestActivationEndsWithItsAccessKey(t *testing.T) {
	owner := startFleet(t).Credential()
	admin, err := connectWith(owner)(t.Context())
	testcheck.NoError(t, err)
	defer admin.Close()

	keyEnds := time.Now().Add(time.Hour).Unix()
	lease := fleet.CreateLeaseRequest{Name: "ci", May: []string{"CreateActivation"}, Until: keyEnds}
	_, text, err := access.CreateLeaseText(t.Context(), admin, lease)
	testcheck.NoError(t, err)
	credential, err := identity.ParseCredential(text, "the lease")
	testcheck.NoError(t, err)

	describe := func(userAgent string) (found model.DescribeActivationsResult) {
		aws := newAWSClient(t, owner)
		aws.userAgent = userAgent
		aws.call(t, "DescribeActivations", object{}, &found)
		return found
	}

	requested := time.Now().Add(240 * time.Hour).Unix()
	warnings := newAWSClient(t, credential).call(t, "CreateActivation", object{"IamRole": "role", "ExpirationDate": requested}, nil)

	wantText(t, warnings, "the token ends with lease ci")
	for userAgent, want := range map[string]int64{"aws-cli/2.17.0": keyEnds, "terraform-provider-aws/6.46.0": requested} {
		if got := describe(userAgent).ActivationList[0].ExpirationDate; got != ssm.Time(want) {
			t.Errorf("%s: the activation expires at %v, want %d", userAgent, got, want)
		}
	}

	testcheck.NoError(t, access.RevokeLease(t.Context(), admin, "ci", func(string) {}))
	if got := describe("aws-cli/2.17.0").ActivationList[0]; !got.Expired {
		t.Errorf("after its key was revoked, the activation is %+v, want Expired", got)
	}
}
