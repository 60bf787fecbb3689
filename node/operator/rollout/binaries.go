package rollout

import (
	"cmp"
	"context"
	"encoding/json"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/service"
	"fleet/raftfsm/entry"
)

// Binaries are the files of an upgrade, one for each platform.
type Binaries struct {
	Order upgradeorder.Order      // sent to the hosts; set Healthy and Patience before the rollout
	Paths map[fleet.Digest]string // local path of each binary in Order.Programs

	// FeatureLevel is the highest one that they support. It is 0 if none of them runs on this platform.
	FeatureLevel uint32
}

// Add checks a binary and adds it. A binary for this platform is run to read its version.
func (b *Binaries) Add(ctx context.Context, path string) error {
	p, err := upgradeorder.Inspect(path)
	if err != nil {
		return err
	}
	if other, duplicate := b.Order.For(p.Platform); duplicate {
		return operator.Usagef("%s and %s are both for %s", b.Paths[other.Digest], path, p.Platform)
	}

	if b.Paths == nil {
		b.Paths = map[fleet.Digest]string{}
	}
	b.Paths[p.Digest] = path
	b.Order.Programs = append(b.Order.Programs, p)

	if p.Platform == upgradeorder.ThisPlatform() {
		b.Order.Version, b.FeatureLevel, err = queryVersion(ctx, path)
	}
	return err
}

// Name returns the version of the binaries, or a digest if that is unknown.
func (b *Binaries) Name() string {
	return cmp.Or(b.Order.Version, "the program "+b.Order.Programs[0].Digest.String()[:12])
}

// versionTimeout is how long a binary may take to report its version.
const versionTimeout = 30 * time.Second

// queryVersion runs the binary to get its version, as each host will.
func queryVersion(ctx context.Context, path string) (version string, level uint32, _ error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", 0, err
	}
	if abs, err = filepath.EvalSymlinks(abs); err != nil {
		return "", 0, err
	}

	queryCtx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	out, err := service.Output(queryCtx, abs, "version", "-o", "json")
	switch {
	case queryCtx.Err() != nil && ctx.Err() == nil:
		return "", 0, fleet.Errorf(fleet.Invalid, "%s did not report its version within %s, so hosts would reject it", path, versionTimeout)
	case err != nil:
		return "", 0, fleet.Errorf(fleet.Invalid, "the binary does not report its version, so hosts would reject it: %w", err).
			WithHint("check that it is executable (chmod +x)")
	}

	var f upgradeorder.Facts
	if err := json.Unmarshal(out, &f); err != nil || f.Version == "" || len(f.DataDirs) == 0 {
		return "", 0, fleet.Errorf(fleet.Invalid, "%s is not a release that supports upgrades: unexpected version output", path)
	}
	if f.FeatureLevel < entry.MinLevel {
		return "", 0, fleet.Errorf(fleet.Invalid, "%s is release %s, but a host needs %s or later to work in this fleet", path, f.Version, entry.MinRelease)
	}
	return f.Version, f.FeatureLevel, nil
}
