package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/bundles"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
)

// scriptBundle writes a bundle with version 1 of each package, whose content is its name. It signs
// with carrier.key, which it creates if needed, and sets SIGNER to the public key.
func scriptBundle(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: bundle DIR PACKAGE...")
	}
	key, _, err := bundles.Key(ts.MkAbs("carrier.key"), true)
	ts.Check(err)
	ts.Setenv("SIGNER", key.Public().Text())
	write := func(name string, content []byte) {
		path := filepath.Join(ts.MkAbs(args[0]), name)
		ts.Check(os.MkdirAll(filepath.Dir(path), 0o700))
		ts.Check(os.WriteFile(path, content, 0o600))
	}
	m := bundles.Manifest{Version: 1, Kind: bundles.KindBundle, Created: time.Now().UTC().Truncate(time.Second)}
	for _, name := range args[1:] {
		file := fileset.File{SHA256: fleet.Sum([]byte(name)).String(), Size: int64(len(name))}
		write(filepath.Join("fleet-files", file.SHA256[:2], file.SHA256), []byte(name))
		m.Files = append(m.Files, bundles.Item{Entry: fileset.Entry{Name: exportspec.PackagePrefix + name + ".all 1", File: file}})
	}
	manifest, err := json.Marshal(m)
	ts.Check(err)
	signed, err := json.Marshal(map[string]any{
		"Signer": key.Public().Text(), "Signature": key.Sign(identity.UseBundle, manifest), "Manifest": json.RawMessage(manifest),
	})
	ts.Check(err)
	write("fleet-bundle.json", signed)
}
