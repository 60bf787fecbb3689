package identity

import (
	"errors"
	"fmt"
	"io/fs"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// This file is what the root-key file remembers of the trust.json that were
// signed with it. The root key is the one thing that a stolen quorum cannot
// forge, so whoever holds it must not be led to sign two different files of one
// version (hosts would disagree for ever), nor to sign after an old one that a
// stolen leader shows (a voter that was removed would come back), nor to begin an
// epoch a second time (two recoveries from two hosts would not fence each other).

// SignTrust signs t as the version after t.Version, or after the last one that
// this root key signed if that is higher: a version that was signed and did not
// reach the fleet is not signed again for something else. The very same content
// again is the same file again. What was signed is on disk before it is
// returned.
//
// t.Version is the version that the fleet shows. Kind Conflict: it is older than
// one that it showed before.
func (f *RootKeyFile) SignTrust(root PrivateKey, t Trust) ([]byte, error) {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return nil, err
	}
	if err := checkShown(f.Path, raw, t.Version); err != nil {
		return nil, err
	}
	shown := t.Version
	t.Succession = f.Succession
	if raw.Trust > shown {
		t.Version = raw.Trust
		same, err := SignTrust(root, t)
		if err != nil {
			return nil, err
		}
		if fleet.Sum(same).String() == raw.TrustDigest {
			return same, f.record(raw.Trust, shown, t.Epoch, same)
		}
	}
	t.Version = max(raw.Trust, shown) + 1
	signed, err := SignTrust(root, t)
	if err != nil {
		return nil, err
	}
	return signed, f.record(t.Version, shown, t.Epoch, signed)
}

// CheckShown refuses, with kind Conflict, a version of trust.json that a fleet
// shows and that is older than one that it showed before.
func (f *RootKeyFile) CheckShown(version uint32) error {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	return checkShown(f.Path, raw, version)
}

func checkShown(path string, raw *rootKeyFile, version uint32) error {
	if version < raw.TrustShown {
		return fleet.Errorf(fleet.Conflict, "the fleet reports trust.json version %d, but version %d was already recorded in root key file %s",
			version, raw.TrustShown, path).
			WithHint("the responding host may be out of date or compromised: try another with --connect IP:PORT")
	}
	return nil
}

// NoteTrust remembers that the fleet has decided a version: nothing is signed
// after an older one from then on.
func (f *RootKeyFile) NoteTrust(version uint32) error {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	if version <= raw.TrustShown {
		return nil
	}
	raw.TrustShown = version
	return f.write(raw)
}

// record notes on disk what is about to be sent.
func (f *RootKeyFile) record(version, shown, epoch uint32, signed []byte) error {
	now, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	digest := fleet.Sum(signed).String()
	switch {
	case now.Fleet != f.Fleet:
		return fleet.Errorf(fleet.Conflict, "root key file %s now belongs to fleet %s", f.Path, now.Fleet)
	case version < raw.Trust || version == raw.Trust && raw.TrustDigest != "" && raw.TrustDigest != digest:
		return fleet.Errorf(fleet.Conflict, "root key file %s has since signed a different trust.json with version %d", f.Path, raw.Trust).
			WithHint("run the command again")
	}
	raw.Trust, raw.TrustDigest, raw.TrustShown = version, digest, max(raw.TrustShown, shown)
	if epoch > 1 { // a file of a fleet that was never recovered says nothing of it
		raw.Epoch = max(raw.Epoch, epoch)
	}
	if err := f.write(raw); err != nil {
		return fleet.Errorf(fleet.Unavailable, "nothing was signed, because the signature could not be recorded in the root key file: %w", err).
			WithHint("make its file system writable (mount -o remount,rw) or free some space, then run the command again")
	}
	f.LastTrust, f.Epoch = version, raw.Epoch
	return nil
}

func (f *RootKeyFile) write(raw *rootKeyFile) error {
	b, err := encodeFile(raw)
	if err != nil {
		return fmt.Errorf("write %s: %w", f.Path, err)
	}
	err = private.Replace(f.Path, b, 0o600)
	if path, ok := errors.AsType[*fs.PathError](err); ok { // it names a temporary file
		err = path.Err
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", f.Path, err)
	}
	return nil
}
