package statewriter

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/blob"
)

// Command output never evicts a binary of the current upgrade, however many platforms that has.
func TestAllBinariesOfAnUpgradeStayPinned(t *testing.T) {
	const budget = 1 << 20
	blobs, err := blob.Open(t.TempDir(), budget)
	testcheck.NoError(t, err)
	t.Cleanup(func() { testcheck.NoError(t, blobs.Close()) })
	c := &Writer{cfg: Config{Blobs: blobs}}

	// The first binary is left over from an earlier upgrade.
	var binaries []fleet.Digest
	for i := range 1 + upgradeorder.MaxPrograms {
		ref, err := blobs.Put(fmt.Append(nil, "binary ", i))
		testcheck.NoError(t, err)
		c.pinProgram(ref.Digest)
		binaries = append(binaries, ref.Digest)
	}

	// Command output of twice the budget evicts everything that is not pinned.
	const outputSize = budget / 4
	for i := range 2 * budget / outputSize {
		output := make([]byte, outputSize)
		output[0] = byte(i)
		_, err := blobs.Put(output)
		testcheck.NoError(t, err)
	}

	if c.HasProgram(binaries[0]) {
		t.Error("the earlier upgrade's binary is still stored")
	}
	for i, digest := range binaries[1:] {
		if !c.HasProgram(digest) {
			t.Errorf("binary %d of the upgrade was evicted", i)
		}
	}
}

// An upload succeeds only if it is the announced binary, and two of the three voters have it.
func TestUploadNeedsTwoCopies(t *testing.T) {
	t.Parallel()
	const binary = "the new release"
	digest := fleet.Sum([]byte(binary))
	offline, full := fleet.Errorf(fleet.Unavailable, "offline"), fleet.Errorf(fleet.TooLarge, "full")

	for name, tc := range map[string]struct {
		body    string
		answers []error // of the other voters, in the order in which they are tried
		kind    fleet.Kind
		problem string
		kept    bool
	}{
		"the first takes it":  {body: binary, answers: []error{nil}, kept: true},
		"the second takes it": {body: binary, answers: []error{full, nil}, kept: true},
		"another binary":      {"the old release", nil, fleet.Invalid, "the uploaded binary is", false},
		"one may return":      {binary, []error{full, offline}, fleet.Unavailable, "stored on 1 voters", true},

		// A copy left here would make the next attempt skip the upload.
		"neither has room": {binary, []error{full, full}, fleet.TooLarge, "no second voter", false},
	} {
		withLeader(t, name, func(t *testing.T, l *leader) {
			l.addVoters()
			blobs, err := blob.Open(t.TempDir(), 1<<20)
			testcheck.NoError(t, err)
			t.Cleanup(func() { testcheck.NoError(t, blobs.Close()) })
			l.cfg.Blobs = blobs
			tried := 0
			l.cfg.Spread = func(context.Context, fleet.NodeID, fleet.Digest) error {
				tried++
				if tried > len(tc.answers) {
					t.Fatalf("%d voters were tried, want %d", tried, len(tc.answers))
				}
				return tc.answers[tried-1]
			}

			copies, err := l.KeepProgram(t.Context(), digest, int64(len(binary)), strings.NewReader(tc.body))

			if tc.problem != "" {
				testcheck.Error(t, err, tc.kind, tc.problem)
			} else if err != nil || copies != 2 {
				t.Errorf("got %d copies and %v, want 2", copies, err)
			}
			if got := l.HasProgram(digest); got != tc.kept {
				t.Errorf("this voter has the binary: %t, want %t", got, tc.kept)
			}
		})
	}
}
