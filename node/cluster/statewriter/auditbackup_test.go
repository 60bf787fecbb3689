package statewriter

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

func TestAuditBackupDoesNotOutliveTemporaryAccess(t *testing.T) {
	permanent := &fleet.Operator{Name: "ada", May: []string{policy.All}}
	temporary := &fleet.Operator{Name: "bob", May: []string{policy.All}, Until: 1}
	withoutRead := &fleet.Operator{Name: "robot", Roles: []string{"backups"}}

	testcheck.NoError(t, checkAuditBackup(permanent, withoutRead))
	testcheck.NoError(t, checkAuditBackup(temporary, permanent))
	testcheck.Error(t, checkAuditBackup(temporary, withoutRead), fleet.Denied, "temporary")
}
