package patch

import (
	"bytes"
	"context"
	"crypto/sha1"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// offering returns a peer that claims that some content has a checksum.
func offering(checksum pkgmanager.Checksum, content string) pkgshare.Fetch {
	file := fileset.File{SHA256: fleet.Sum([]byte(content)).String(), Size: int64(len(content))}
	return func(_ context.Context, _ patchwire.Peer, req pkgshare.Request) (io.ReadCloser, error) {
		if req.Digest.String() == file.SHA256 {
			return io.NopCloser(strings.NewReader(content)), nil
		}
		var index bytes.Buffer
		err := pkgshare.WriteIndex(&index, map[string]fileset.File{fileset.IndexKey(checksum.IndexName()): file})
		return io.NopCloser(&index), err
	}
}

func TestPackageMustMatchVendorsChecksum(t *testing.T) {
	const genuine, altered = "genuine", "altered"
	for _, sum := range []any{sha1.Sum([]byte(genuine)), sha512.Sum512([]byte(genuine))} {
		dir := t.TempDir()
		l := pkgmanager.Location{
			File:     fileset.File{Size: int64(len(genuine))},
			Checksum: pkgmanager.Checksum(fmt.Sprintf("%x", sum)),
			Path:     dir + "/app.rpm",
		}
		v := &viaPeers{w: new(worker)}

		v.w.agent.peers = offering(l.Checksum, altered)
		if err := v.receiveListed(t.Context(), "snapshot", l); !errors.Is(err, digestfile.ErrAltered) {
			t.Errorf("an altered package: %v", err)
		}
		same(t, "files after an altered package", len(pkgtool.MatchingFiles(dir+"/*")), 0)

		v.w.agent.peers = offering(l.Checksum, genuine)
		testcheck.NoError(t, v.receiveListed(t.Context(), "snapshot", l))
		same(t, "content", pkgtool.ReadLine(l.Path), genuine)
	}
}
