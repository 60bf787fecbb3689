package targets

import (
	"testing"

	"fleet/node/spec/policy"
)

func TestNilAccessSuggestsNoAccounts(t *testing.T) {
	var unlimited *Access
	if got := unlimited.Accounts(policy.Request{Account: "root"}, nil); len(got) > 0 {
		t.Errorf("accounts %q, want none", got)
	}
}
