package enrollcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/operator/enroll"
	"fleet/scripts/memcap"
)

func writeInventory(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "hosts.ini")
	testcheck.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// 100,000 hosts inherit 2,000 ssh arguments each. Only the selected ones get a copy.
func TestOnlySelectedHostsBecomeTargets(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		path := writeInventory(t, "h[1:99998]\n[db]\ndb[1:2]\n[all:vars]\nansible_ssh_args="+strings.Repeat("v ", 2000))

		targets, err := inventoryTargets(path, []string{"@db"})
		if err != nil || len(targets) != 2 {
			t.Errorf("selecting @db: got %d targets and %v, want 2", len(targets), err)
		}

		_, err = inventoryTargets(path, nil)
		if want := "100000 hosts exceed the limit of 500"; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("selecting all: got %v, want %q", err, want)
		}
	})
}

// As many hosts as one run takes are in 3,000 groups with long names, which they do not copy.
func TestTargetsShareTheirLabelKeys(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		var text strings.Builder
		text.WriteString("[base]\nh[1:500]\n")
		for i := range 3000 {
			fmt.Fprintf(&text, "[%0255d:children]\nbase\n", i)
		}

		targets, err := inventoryTargets(writeInventory(t, text.String()), nil)

		if err != nil || len(targets) != 500 {
			t.Errorf("got %d targets and %v, want 500", len(targets), err)
		}
	})
}

// --voters can name a group, which the targets have as a label.
func TestVotersByGroup(t *testing.T) {
	targets := []enroll.Target{
		{Name: "ctl2", Labels: map[string]string{"group/ctl": "true"}},
		{Name: "web1", Labels: map[string]string{"group/web": "true", "ctl": "true"}},
		{Name: "ctl1", Labels: map[string]string{"group/ctl": "true"}},
	}

	got, err := groupsOfTargets(targets).expand("@ctl")

	if want := []string{"ctl1", "ctl2"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
