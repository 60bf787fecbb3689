//go:build unix

package filecopy

import (
	"context"
	"io"
	"net"
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// collectFrom collects into dir/web1 from a fake host, implemented by serve.
func collectFrom(t *testing.T, dir string, serve func(conn net.Conn)) (Collected, error) {
	root, err := os.OpenRoot(dir)
	testcheck.NoError(t, err)
	defer root.Close()
	client, host := net.Pipe()
	go serve(host)
	return Collect(t.Context(), client, root, "web1", func(_, _ int64) {})
}

func honestHost(t *testing.T, source string, tap tap) func(net.Conn) {
	return func(conn net.Conn) {
		conn = &tapped{Conn: conn, tap: tap}
		p := NewPeer(nil, func(context.Context, fleet.PublicKey, []byte) (net.Conn, error) { return conn, nil })
		p.SendCollected(t.Context(), &Task{Stdout: io.Discard}, &Order{Sources: []string{source}})
	}
}

func TestCollectOmitsOnlyWhatChanged(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	writeTree(t, from, tree{"a/log": randomChunks(6), "b/log": "rotated", "c/log": "-> nowhere", "d/log": "intact"})
	writeTree(t, to, tree{"web1/a/log": "old"})
	_, err := collectFrom(t, to, honestHost(t, from+"/*/log", midway(func() {
		writeTree(t, from, tree{"a/log": randomChunks(7)})
		os.Remove(from + "/b/log")
	})))
	for _, part := range []string{"a/log: the source changed", "b/log: the source changed", "c/log: "} {
		wantError(t, err, part)
	}
	wantTree(t, to, tree{"web1/a/log": "old", "web1/b": "/", "web1/d/log": "intact"})
}

func TestCollectGrowingLog(t *testing.T) {
	from, to, log := t.TempDir(), t.TempDir(), randomChunks(4)
	writeTree(t, from, tree{"a.log": log, ".hidden.log": "", "other": "", "d.log/in": "-> x", "d.log/out": "-> /etc"})
	grow := midway(func() { writeTree(t, from, tree{"a.log": log + "more"}) })
	for _, step := range []struct {
		content  string
		received int
	}{{log, len(log)}, {log + "more", 4}, {log + "more", 0}} {
		got, err := collectFrom(t, to, honestHost(t, from+"/*.log", grow))
		if err != nil || int(got.Received) != step.received || len(got.Notes) != 1 {
			t.Errorf("got %+v and %v, want %d bytes and a note on the link", got, err, step.received)
		}
		wantTree(t, to, tree{"web1/a.log": step.content, "web1/d.log/in": "-> x"})
	}
}

func TestHostCannotLeaveItsFolder(t *testing.T) {
	file := func(path string) entry { return entry{Path: path, Kind: kindFile} }
	link := func(path, target string) entry { return entry{Path: path, Kind: kindLink, Target: target} }
	folder := func(path string) entry { return entry{Path: path, Kind: kindFolder} }
	dir, before := t.TempDir(), tree{"web2/f": "theirs", "web1/planted": "-> ../web2"}
	writeTree(t, dir, before)
	for name, entries := range map[string][]entry{
		"a parent":             {folder(".."), folder("../web2"), file("../web2/f")},
		"a hidden parent":      {folder("d"), file("d/../../web2/f")},
		"an absolute path":     {file(dir + "/web2/f")},
		"its own folder":       {link(".", "x")},
		"a link out":           {link("l", "../web2")},
		"an absolute link":     {link("l", dir)},
		"a chain of links":     {link("a", "."), link("b", "a/..")},
		"through a new link":   {link("l", "planted"), file("l/f")},
		"a name twice":         {folder("d"), link("d", "planted")},
		"a setuid file":        {{Path: "f", Kind: kindFile, Mode: 0o4755}},
		"a partial file":       {file(partialPrefix + "x")},
		"a size without a sum": {{Path: "f", Kind: kindFile, Size: 1}},
	} {
		m := &Manifest{encoded: encodeManifest(header{Version: manifestVersion, ChunkSize: minChunk}, entries)}
		_, err := collectFrom(t, dir, func(conn net.Conn) { (&offer{uplink: &Uplink{}, m: m}).serve(t.Context(), conn, nil) })
		if err == nil || Retryable(err) {
			t.Errorf("%s: got %v, want a rejection", name, err)
		}
		wantTree(t, dir, before)
	}
}

func TestCollectedFolderReplacesALink(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	writeTree(t, from, tree{"planted/f": "new"})
	writeTree(t, to, tree{"web2/f": "theirs", "web1/planted": "-> ../web2"})
	_, err := collectFrom(t, to, honestHost(t, from+"/", nil))
	testcheck.NoError(t, err)
	wantTree(t, to, tree{"web2/f": "theirs", "web1/planted/f": "new"})
}
