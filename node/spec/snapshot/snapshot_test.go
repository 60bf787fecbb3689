package snapshot

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func sample() *Snapshot {
	return &Snapshot{
		FileSet: fleet.FileSet{Manifest: fleet.Sum(nil).String(), Stores: []fleet.NodeID{"mi-0123456789abcdef0"}},
		Created: "2026-12-01T09:00:00Z", Size: 5 << 30, MaxAgeDays: 35, Skip: []string{"epel"}, Origin: "web1",
	}
}

func TestParse(t *testing.T) {
	testcheck.Golden(t, "snapshot.json", Encode(sample()))
	if got, err := Parse(Encode(sample())); err != nil || !reflect.DeepEqual(got, sample()) {
		t.Errorf("got %+v, %v", got, err)
	}
	for name, tt := range map[string]struct {
		change func(*Snapshot)
		want   string
	}{
		"zero manifest":   {func(s *Snapshot) { s.Manifest = strings.Repeat("0", 64) }, "invalid Manifest"},
		"date only":       {func(s *Snapshot) { s.Created = "2026-12-01" }, "invalid Created"},
		"store by name":   {func(s *Snapshot) { s.Stores[0] = "web1" }, "invalid store"},
		"duplicate store": {func(s *Snapshot) { s.Stores = slices.Repeat(s.Stores, 2) }, "invalid store"},
		"no age limit":    {func(s *Snapshot) { s.MaxAgeDays = 0 }, "maximum age"},
		"high age limit":  {func(s *Snapshot) { s.MaxAgeDays = MaxMaxAgeDays + 1 }, "maximum age"},
		"negative size":   {func(s *Snapshot) { s.Size = -1 }, "invalid Size"},
		"long origin":     {func(s *Snapshot) { s.Origin = strings.Repeat("a", 301) }, "Origin"},
		"password":        {func(s *Snapshot) { s.Skip[0] = "https://kim:secret@repo.example" }, "to skip"},
		"too many skips":  {func(s *Snapshot) { s.Skip = slices.Repeat(s.Skip, MaxSkip+1) }, "to skip"},
		"too many stores": {func(s *Snapshot) {
			for i := range byte(MaxStores) {
				s.Stores = append(s.Stores, fleet.NodeIDOf(fleet.PublicKey{i}))
			}
		}, "exceed the limit"},
	} {
		t.Run(name, func(t *testing.T) {
			s := sample()
			tt.change(s)
			_, err := Parse(Encode(s))
			testcheck.Error(t, err, fleet.Invalid, tt.want)
		})
	}
}

func TestCheckName(t *testing.T) {
	for name, valid := range map[string]bool{"2026-12-01": true, strings.Repeat("a", 64): true, strings.Repeat("a", 65): false, "": false, None: false, "-a": false, "a/b": false} {
		if err := CheckName(name); (err == nil) != valid {
			t.Errorf("%q: got %v", name, err)
		}
	}
}

func TestSkips(t *testing.T) {
	const url = "https://repo.example/debian"
	for entry, want := range map[string]bool{"epel": true, url: true, url + "/": true, "https://repo.example": true, "https://repo.example/deb": false, "epe": false, "https:": false} {
		if got := Skips([]string{entry}, "epel", url); got != want {
			t.Errorf("%q: got %v", entry, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(Encode(sample()))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Parse(b)
		if err != nil {
			return
		}
		if again, err := Parse(Encode(s)); err != nil || !again.SameFiles(s) || !again.Expires().After(s.Time()) {
			t.Errorf("%+v became %+v, %v", s, again, err)
		}
	})
}
