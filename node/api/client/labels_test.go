package client

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// A request has so many labels that a voter would reject it for its size. The client names the real limit.
func TestTooManyLabels(t *testing.T) {
	tags := make([]ssm.Tag, 100_000)
	keys := make([]string, 100_000)
	for _, req := range []any{
		ssm.AddTagsToResourceRequest{Tags: tags},
		&ssm.AddTagsToResourceRequest{Tags: tags},
		ssm.RemoveTagsFromResourceRequest{TagKeys: keys},
		&ssm.RemoveTagsFromResourceRequest{TagKeys: keys},
		ssm.CreateActivationRequest{Tags: tags},
	} {
		_, err := encode(req)
		if fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), " 50") {
			t.Errorf("%T: got %v, want an invalid request that names the limit of 50", req, err)
		}
	}
}
