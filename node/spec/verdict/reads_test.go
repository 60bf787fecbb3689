package verdict

import (
	"slices"
	"testing"

	"fleet/node/fleet"
)

// A host knows a version's time only as a float. It must still identify that version, and no other.
func TestReadIdentifiesVersion(t *testing.T) {
	const stamp = 1_799_096_345_123_456_789
	read := ReadOf(&fleet.DefinitionView{Name: "/db/password", Version: 1, Modified: fleet.InstantOf(stamp)}, "prod")

	if read.Reference != "/db/password:prod" || !read.Is(&fleet.DefinitionVersion{N: 1, Stamp: stamp}) {
		t.Errorf("got %v, want version 1 of /db/password:prod, stored at %d", read, stamp)
	}
	if read.Is(&fleet.DefinitionVersion{N: 1, Stamp: stamp + 1000}) {
		t.Errorf("%v matches a version that was stored again with its number", read)
	}
}

// A read that lacks one of its parts identifies no version, so it must not be taken for one.
func TestIncompleteReadIsInvalid(t *testing.T) {
	for _, text := range []string{"=1@2", "/a=@2", "/a=1", "/a=1@yesterday", "/a=1@2 /b"} {
		if reads, err := ParseReads(text); err == nil {
			t.Errorf("ParseReads(%q) = %v, want an error", text, reads)
		}
	}
}

// Whatever ParseReads accepts survives another round trip.
func FuzzParseReads(f *testing.F) {
	for _, seed := range []string{"", "/a=1@2 b:prod=3@4", "/a=1", "=1@2", "/a=4294967296@1"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		reads, _ := ParseReads(text)
		for _, read := range reads {
			if again, err := ParseReads(read.String()); err != nil || !slices.Equal(again, []Read{read}) {
				t.Errorf("ParseReads(%q) = %v, %v; want %v", read.String(), again, err, read)
			}
		}
	})
}
