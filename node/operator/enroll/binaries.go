package enroll

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/openssh"
)

const uploadTimeout = 30 * time.Minute

// tempFileScript creates the file for an upload, and prints its path. It is in /usr/bin because
// hardened hosts mount /tmp and /var/tmp with noexec. The shell removes it when the connection
// ends. If the shell is killed, a later run does.
const tempFileScript = `
find /usr/bin -maxdepth 1 -name '.fleet-enroll.*' -mtime +0 -delete
upload=
trap 'rm -f "$upload"' EXIT
trap exit HUP INT PIPE TERM
upload=$(mktemp /usr/bin/.fleet-enroll.XXXXXX) && chmod 700 "$upload" && echo "$upload"`

// A Binary is a fleet binary on this machine.
type Binary struct {
	upgradeorder.Program
	Path string
}

// Binaries has the binary to install on each platform.
type Binaries map[string]Binary

// LoadBinaries inspects the files at paths. It adds the running binary, own, unless one of them is
// for the same platform.
func LoadBinaries(paths []string, own string) (Binaries, error) {
	binaries := Binaries{}
	for _, path := range paths {
		if err := binaries.add(path); err != nil {
			return nil, err
		}
	}

	if _, replaced := binaries[upgradeorder.ThisPlatform()]; !replaced {
		if err := binaries.add(own); err != nil {
			return nil, err
		}
	}
	return binaries, nil
}

func (b Binaries) add(path string) error {
	program, err := upgradeorder.Inspect(path)
	if err != nil {
		return err
	}
	if other, duplicate := b[program.Platform]; duplicate {
		return operator.Usagef("%s and %s are both for %s", other.Path, path, program.Platform)
	}
	b[program.Platform] = Binary{Program: program, Path: path}
	return nil
}

// provideBinary sets h.binary to a verified copy of the binary for the host's platform.
func (h *host) provideBinary(ctx context.Context, binaries Binaries) error {
	binary, found := binaries[h.system.platform]
	if !found {
		return fleet.Errorf(fleet.NotFound, "no fleet binary for %s", h.system.platform).
			WithHint("add one with --binary FILE; make cross builds it as bin/%s/fleet", h.system.platform)
	}
	if h.system.installedDigest == binary.Digest.String() {
		h.binary = installedBinary
		return nil
	}

	needed := 2 * binary.Size // the upload, and the copy that the service runs
	if h.system.freeBytes < needed {
		return fleet.Errorf(fleet.Conflict, "not enough disk space in /usr/bin").
			WithHint("free at least %s there", operator.Size(uint64(needed)))
	}

	output, err := h.run(ctx, tempFileScript)
	if err != nil {
		return err
	}
	h.binary = lastLine(output)
	if err := h.upload(ctx, binary); err != nil {
		return fmt.Errorf("upload %s: %w", binary.Path, err)
	}
	return nil
}

// upload copies a binary to h.binary, and compares the digests.
func (h *host) upload(ctx context.Context, binary Binary) error {
	ctx, cancel := withTimeout(ctx, uploadTimeout)
	defer cancel()

	file, err := os.Open(binary.Path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := h.shell.Upload(ctx, h.binary, file, binary.Size); err != nil {
		return err
	}

	output, err := h.run(ctx, "sha256sum "+openssh.Quote(h.binary))
	if err != nil {
		return err
	}
	if !strings.HasPrefix(lastLine(output), binary.Digest.String()) {
		return fleet.Errorf(fleet.Corrupt, "the copy on the host has a different SHA-256")
	}
	return nil
}
