package joinscript

// A new host runs whatever matches the digest in its script, as root. One stolen host or voter must
// therefore not be able to choose that digest. It comes from a file on the operator's machine, or
// from as many voters as must sign a command.

import (
	"context"
	"os"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/targets"
	"fleet/node/protocol/upgradeorder"
)

// ChooseBinaries returns the binaries for a script: those of the voters, and the given files.
func ChooseBinaries(ctx context.Context, api *client.Client, files []string) (Binaries, error) {
	trust, _, err := access.CurrentTrust(ctx, api)
	if err != nil {
		return nil, err
	}
	binaries := trustedBinaries(api.VoterBinaries(ctx), trust.K, ownDigest())

	for _, path := range files {
		file, err := inspectFile(ctx, api, path)
		if err != nil {
			return nil, err
		}
		binaries[file.Platform] = file.Digest
	}

	if len(binaries) == 0 {
		return nil, fleet.Errorf(fleet.Conflict, "cannot verify the binary: fewer than %d reachable voters run the same one", trust.K).
			WithHint("pass a copy that you trust: fleet activation create --script --binary FILE")
	}
	return binaries, nil
}

// trustedBinaries returns the voters' binaries that have k votes, or are the client's own. During
// an upgrade, several can qualify for a platform, and the most common one wins.
func trustedBinaries(votes map[client.Binary]int, k int, own fleet.Digest) Binaries {
	binaries := Binaries{}
	mostVotes := map[string]int{} // by platform
	for binary, count := range votes {
		installable := unames[binary.Platform] != "" && !binary.Digest.IsZero()
		trusted := count >= k || binary.Digest == own
		if installable && trusted && count > mostVotes[binary.Platform] {
			binaries[binary.Platform] = binary.Digest
			mostVotes[binary.Platform] = count
		}
	}
	return binaries
}

// ownDigest returns the digest of the client's binary. If that is unreadable, it returns zero, and
// the voters alone decide.
func ownDigest() fleet.Digest {
	path, err := os.Executable()
	if err != nil {
		return fleet.Digest{}
	}
	own, err := upgradeorder.Inspect(path)
	if err != nil {
		return fleet.Digest{}
	}
	return own.Digest
}

// inspectFile identifies a local binary, and checks that the fleet has a copy to serve.
func inspectFile(ctx context.Context, api *client.Client, path string) (upgradeorder.Program, error) {
	file, err := upgradeorder.Inspect(path)
	if err != nil {
		return file, err
	}
	if unames[file.Platform] == "" {
		return file, operator.Usagef("%s is for %s, but a join script supports only Linux on amd64 and arm64", path, file.Platform)
	}

	hosts, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return file, err
	}
	runsFile := func(host fleet.NodeView) bool { return host.AgentDigest == file.Digest.String() }
	if !slices.ContainsFunc(hosts, runsFile) {
		return file, fleet.Errorf(fleet.NotFound, "no host that you can see runs %s, so the fleet cannot serve it", path).
			WithHint("add the first such host with fleet enroll or fleet join")
	}
	return file, nil
}
