package folder

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/snapshot"
)

var snapshotFile = "kind: snapshot\nManifest: " + fleet.Sum(nil).String() + `
Stores: [mi-0123456789abcdef0]
Created: 2026-12-01T09:00:00Z
Size: 5368709120
MaxAgeDays: 35
Skip: [epel, "https://repo.example/a"]
Origin: web1
`

func TestSnapshotFiles(t *testing.T) {
	key := fleet.PublicKey{1}.Text()
	for _, tt := range []struct {
		parse, format func([]byte) ([]byte, error)
		file, stored  string
		invalid       [][3]string // old text, new text, error
	}{
		{ParseSnapshot, FormatSnapshot, snapshotFile, `"Stores":["mi-0123456789abcdef0"],"Created":"2026-12-01T09:00:00Z","Size":5368709120,"MaxAgeDays":35,"Skip":["epel","https://repo.example/a"],"Origin":"web1"}`,
			[][3]string{{"5368709120", "5G", "number of bytes"}, {"Origin", "Source", "Source"}, {"mi-", "", "invalid store"}}},
		{ParseSnapshotLabel, FormatSnapshotLabel, "kind: snapshot-label\nSnapshot: 2026-12-01\n", `{"Snapshot":"2026-12-01"}`, [][3]string{{"2026-12-01", "none", "invalid name"}}},
		{ParseBundleSigner, FormatBundleSigner, "kind: bundle-signer\nKey: " + key, `{"Key":"` + key + `"}`, [][3]string{{key, key[:20], "key"}}},
		{ParseAcceptedRisk, FormatAcceptedRisk, "kind: accepted-risk\nReason: 'no: 007'\nUntil: 2027-03-31\nLabels: [env=lab, old]\n", `{"Reason":"no: 007","Until":"2027-04-01T00:00:00Z","Labels":["env=lab","old"]}`,
			[][3]string{{"2027-03-31", "soon", "invalid Until"}, {"'no: 007'", "' '", "reason"}, {"Labels", "Label", "Label"}, {"env=", "env!=", "invalid label"}}},
	} {
		stored, err := tt.parse([]byte(tt.file))
		testcheck.NoError(t, err)
		file, err := tt.format(stored)
		testcheck.NoError(t, err)
		if again, err := tt.parse(file); err != nil || !bytes.Equal(again, stored) || !strings.HasSuffix(string(stored), tt.stored) {
			t.Errorf("got %s, then %s, %v; want %s", stored, again, err, tt.stored)
		}
		for _, c := range tt.invalid {
			stored, err := tt.parse([]byte(strings.Replace(tt.file, c[0], c[1], 1)))
			if _, invalid := tt.format(stored); !strings.Contains(fmt.Sprint(cmp.Or(err, invalid)), c[2]) {
				t.Errorf("%q: got %v, %v", c, err, invalid)
			}
		}
	}
}

// An exported snapshot must apply without a change, because its files are immutable.
func FuzzSnapshotFile(f *testing.F) {
	f.Add([]byte(snapshotFile), "bundle signed by a", "https://repo.example/a,b")
	f.Add([]byte(snapshotFile), "", "007")
	f.Fuzz(func(t *testing.T, content []byte, origin, skip string) {
		stored, _ := ParseSnapshot(content)
		s, err := snapshot.Parse(stored)
		if err != nil {
			return
		}
		s.Origin, s.Skip = strings.ToValidUTF8(origin, ""), append(s.Skip, skip)
		stored = snapshot.Encode(s)
		if file, err := FormatSnapshot(stored); err == nil {
			if again, err := ParseSnapshot(file); err != nil || !bytes.Equal(again, stored) {
				t.Errorf("%s became %s, %v", stored, again, err)
			}
		}
	})
}
