package identity

import (
	"errors"
	"fmt"
	"io/fs"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// trust.json lists the fleet's voters, and the root key signs each version of it. To change it, the
// key's holder fetches the current version from the fleet, edits it and signs the result.
//
// The root key file records the last version that it signed (Trust and TrustDigest), and the highest
// that the fleet has reported (TrustShown). A compromised quorum thus cannot trick the holder into:
//
//   - signing two different files with one version (hosts would disagree forever), or
//   - building on an outdated version (a removed voter would return).
//
// The record is an extra defense, and nothing else may depend on it. A backup copy of the key file
// lacks the later signatures, and a file on a read-only medium cannot record any.

// SignTrust signs t with the version after t.Version, or after the last version that this key
// signed if that is higher. A version that never reached the fleet is not reused for different
// content, but identical content yields the same file. The signature is recorded on disk
// before it is returned, if the file is writable.
//
// t.Version is the version that the fleet reports. If the fleet has reported a newer one
// before, the error is of kind Conflict.
func (f *RootKeyFile) SignTrust(root PrivateKey, t Trust) ([]byte, error) {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return nil, err
	}
	if err := checkShown(f.Path, raw, t.Version); err != nil {
		return nil, err
	}
	reported := t.Version
	t.Succession = f.Succession

	// The last signed version has not reached the fleet. If this is a retry, signing it again
	// yields the same bytes, because Ed25519 is deterministic.
	if raw.Trust > reported {
		t.Version = raw.Trust
		signedAgain, err := SignTrust(root, t)
		if err != nil {
			return nil, err
		}
		isRetry := fleet.Sum(signedAgain).String() == raw.TrustDigest
		if isRetry {
			return signedAgain, f.record(raw.Trust, reported, t.Epoch, signedAgain)
		}
	}

	// Normally, take the next unused version. But a fleet can be recovered with an outdated copy of
	// the key file, and the current copy would then reject the fleet's versions as too old. The epoch,
	// which starts at 1, is taken from the clock in a recovery. Skipping ahead to that large number
	// puts the version above any that another copy has recorded.
	nextUnused := max(raw.Trust+1, reported+1)
	t.Version = max(nextUnused, t.Epoch)
	signed, err := SignTrust(root, t)
	if err != nil {
		return nil, err
	}
	return signed, f.record(t.Version, reported, t.Epoch, signed)
}

// CheckShown returns a Conflict error if the fleet has previously reported a newer trust.json version.
func (f *RootKeyFile) CheckShown(version uint32) error {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	return checkShown(f.Path, raw, version)
}

func checkShown(path string, raw *rootKeyFile, version uint32) error {
	if version < raw.TrustShown {
		return fleet.Errorf(fleet.Conflict,
			"the fleet reports trust.json version %d, but version %d was already recorded in root key file %s",
			version, raw.TrustShown, path).
			WithHint("the responding host may be out of date or compromised: try another with --connect IP:PORT")
	}
	return nil
}

// NoteTrust records that the fleet has committed a version. SignTrust then refuses to build on
// an older one.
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

// record persists the version, digest and epoch of a trust.json before it is sent. reported is the
// version that the fleet has now.
func (f *RootKeyFile) record(version, reported, epoch uint32, signed []byte) error {
	// Read the file again, because another process may have changed it in the meantime.
	current, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	if current.Fleet != f.Fleet {
		return fleet.Errorf(fleet.Conflict, "root key file %s now belongs to fleet %s", f.Path, current.Fleet)
	}

	digest := fleet.Sum(signed).String()
	versionTaken := version == raw.Trust && raw.TrustDigest != "" && raw.TrustDigest != digest
	if version < raw.Trust || versionTaken {
		return fleet.Errorf(fleet.Conflict, "root key file %s has since signed a different trust.json with version %d", f.Path, raw.Trust).
			WithHint("run the command again")
	}

	raw.Trust = version
	raw.TrustDigest = digest
	raw.TrustShown = max(raw.TrustShown, reported)
	if epoch > 1 { // omit the epoch until the first recovery
		raw.Epoch = max(raw.Epoch, epoch)
	}

	// Ignore a failed write, because a key on a read-only medium must still be able to sign. Once the
	// fleet has committed the change, NoteTrust writes the file again and returns the error.
	_ = f.write(raw)

	f.LastTrust = version
	f.Epoch = raw.Epoch
	return nil
}

func (f *RootKeyFile) write(raw *rootKeyFile) error {
	b, err := encodeFile(raw)
	if err != nil {
		return fmt.Errorf("write %s: %w", f.Path, err)
	}

	err = private.Replace(f.Path, b, 0o600)
	if path, ok := errors.AsType[*fs.PathError](err); ok { // drop the temporary file's name
		err = path.Err
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", f.Path, err)
	}
	return nil
}
