package joinscript

import (
	"maps"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

func TestOneVoterCannotChooseTheBinary(t *testing.T) {
	const amd64, k = "linux/amd64", 2
	older := client.Binary{Platform: amd64, Digest: fleet.Digest{1}}
	newer := client.Binary{Platform: amd64, Digest: fleet.Digest{2}}
	own := client.Binary{Platform: amd64, Digest: fleet.Digest{3}}
	arm := client.Binary{Platform: "linux/arm64", Digest: fleet.Digest{4}}
	mac := client.Binary{Platform: "darwin/arm64", Digest: fleet.Digest{5}}

	type votes = map[client.Binary]int
	for _, tc := range []struct {
		name  string
		votes votes
		want  Binaries
	}{
		{"no agreement", votes{older: 1, newer: 1, arm: 1}, nil},
		{"the client's own", votes{own: 1}, Binaries{amd64: own.Digest}},
		{"during an upgrade", votes{older: 2, newer: 3}, Binaries{amd64: newer.Digest}},
		{"two architectures", votes{older: 3, arm: 2}, Binaries{amd64: older.Digest, arm.Platform: arm.Digest}},
		{"unsupported platform", votes{mac: 3}, nil},
	} {
		if got := trustedBinaries(tc.votes, k, own.Digest); !maps.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}
