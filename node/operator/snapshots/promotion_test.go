package snapshots

import (
	"strings"
	"testing"

	"fleet/node/spec/patchspec"
)

func TestFailedVersions(t *testing.T) {
	upgrade := func(host, result string) patchspec.Row {
		return patchspec.Row{"InstanceId": host, "Package": "app.all", "Action": "upgrade", "NewVersion": "2", "Result": result}
	}
	undo := patchspec.Row{"InstanceId": "web1", "Package": "app.all", "Action": "downgrade", "OldVersion": "2", "NewVersion": "1"}

	for name, tt := range map[string]struct {
		newestFirst []patchspec.Row
		want        string
	}{
		"installed":          {[]patchspec.Row{upgrade("web1", "Success")}, ""},
		"retried":            {[]patchspec.Row{upgrade("web1", "Success"), upgrade("web1", "Failed")}, ""},
		"failed on one host": {[]patchspec.Row{upgrade("web2", "Success"), upgrade("web1", "Failed")}, "app.all 2"},
		"undone":             {[]patchspec.Row{undo, upgrade("web1", "Success")}, "app.all 2"},
	} {
		if got := strings.Join(failedVersions(tt.newestFirst), ", "); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
