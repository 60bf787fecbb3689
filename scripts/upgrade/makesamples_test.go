//go:build upgrade

package upgrade

// The generator of testdata/samples.

import (
	"archive/zip"
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

var makeSamples = flag.Bool("make-samples", false, "create the samples and summaries that testdata/samples lacks")

// A recipe runs released binaries, and returns their fleet. Its first host is the sample.
type recipe func(t *testing.T) *world

func recipes() map[string]recipe {
	all := map[string]recipe{
		"0.1.0-to-0.6.0":   upgradedFleet,
		"0.6.0-at-level-7": fleetWithOldVoter,
		"0.3.0-recovered":  recoveredFleet,
	}
	for release := range releases {
		all[release] = func(t *testing.T) *world { return fleetOfRelease(t, release) }
	}
	return all
}

// TestMakeSamples creates each missing sample and each missing summary. It never replaces one.
func TestMakeSamples(t *testing.T) {
	if !*makeSamples {
		t.Skip("requires -make-samples")
	}

	for name, cook := range recipes() {
		t.Run(name, func(t *testing.T) {
			dir, err := filepath.Abs(filepath.Join(samplesDir, name))
			check(t, err)

			if _, err := os.Stat(dir); err != nil {
				cook(t).saveSample(dir)
			}
			if _, err := os.Stat(filepath.Join(dir, summaryFile)); err != nil {
				run(t, "", "env", "SAMPLE="+dir, summarizer(t))
			}
		})
	}
}

// fleetOfRelease is a fleet that only ever ran one release.
func fleetOfRelease(t *testing.T, release string) *world {
	w := newSampleWorld(t, release)
	level := releases[release].level
	w.populate(level)
	w.populateDeniedLater(level)
	w.exercise(level)
	w.leaveWorkOpen(level)
	w.backUpWith(release)
	return w
}

// upgradedFleet went through six releases, and worked in each. Older clients then backed it up,
// which makes envelopes.
func upgradedFleet(t *testing.T) *world {
	w := newSampleWorld(t, "0.1.0")
	for _, release := range []string{"0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"} {
		level := releases[release].level
		w.switchTo(release, w.hosts...)
		w.awaitLevel(level)

		populators[level](w)
		w.populateDeniedLater(level)
		w.exercise(level)
		w.leaveWorkOpen(level)
	}

	w.backUpWith("0.2.0")
	w.backUpWith("0.5.0")
	return w
}

// fleetWithOldVoter is led by release 0.6.0, which cannot raise the feature level because h3 runs 0.5.0.
func fleetWithOldVoter(t *testing.T) *world {
	w := newSampleWorld(t, "0.5.0")
	w.hosts[2].stop() // it stays offline, and so never leads
	w.switchTo("0.6.0", w.hosts[0], w.hosts[1], w.hosts[3])

	w.populate(7)
	w.exercise(7)
	w.leaveWorkOpen(7)
	w.backUpWith("0.6.0")
	return w
}

// recoveredFleet lost its quorum under release 0.3.0, and was then upgraded directly to 0.6.0. Its log
// follows a snapshot.
func recoveredFleet(t *testing.T) *world {
	w := newSampleWorld(t, "0.3.0")
	survivor := w.hosts[0]
	w.populate(5)

	w.stopAll()
	w.mustFleet("previous", "quorum", "recover", "--root-key", w.path("root.key"), "--data-dir", survivor.data(), "--yes")
	w.switchTo("0.3.0", survivor, w.hosts[3])
	w.runLines("run h4 -- true")
	w.leaveWorkOpen(5)

	w.switchTo("0.6.0", survivor, w.hosts[3])
	w.awaitLevel(8)
	w.runLines("run h4 -- true", "window run nightly")
	w.backUpWith("0.6.0")
	return w
}

func newSampleWorld(t *testing.T, release string) *world {
	w := newWorld(t, map[string]string{"previous": releaseBinary(t, release)})
	w.awaitLevel(releases[release].level)
	return w
}

// switchTo restarts hosts with a release, and makes it the version "previous".
func (w *world) switchTo(release string, hosts ...*host) {
	w.binaries["previous"] = releaseBinary(w.t, release)
	for _, h := range hosts {
		h.stop()
	}
	for _, h := range hosts {
		h.start("previous")
	}
	for _, h := range hosts {
		w.await(h.name+" to hear from the quorum as "+release, h.ready)
	}
}

// awaitLevel waits for a feature level. It uses the release's own client, unlike world.level.
func (w *world) awaitLevel(level uint32) {
	w.await(fmt.Sprint("feature level ", level), func() bool {
		out, _ := w.fleet("previous", "status", "-o", "json")
		return bytes.Contains(out, fmt.Appendf(nil, `"FeatureLevel": %d`, level))
	})
}

// client adds the binary of a release as a version, and returns that version.
func (w *world) client(release string) string {
	w.binaries[release] = releaseBinary(w.t, release)
	return release
}

// backUpWith adds a backup by the client of a release to the sample.
func (w *world) backUpWith(release string) {
	check(w.t, os.MkdirAll(w.path("sample"), 0o700))
	w.mustFleet(w.client(release), "backup", "create", w.path("sample/"+release+".backup"), "--recipient", w.recipient)
}

// saveSample stops the fleet, and writes the sample to dir.
func (w *world) saveSample(dir string) {
	w.stopAll()
	if w.t.Failed() {
		w.t.FailNow()
	}

	// The other files hold keys, or describe the machine that runs the generator.
	voter := w.path("voter")
	check(w.t, os.Mkdir(voter, 0o700))
	for _, name := range []string{"FORMAT", "fleet.json", "trust.json", "quorum"} {
		check(w.t, os.Rename(filepath.Join(w.hosts[0].data(), name), filepath.Join(voter, name)))
	}

	var archive bytes.Buffer
	zipped := zip.NewWriter(&archive)
	check(w.t, zipped.AddFS(os.DirFS(voter)))
	check(w.t, zipped.Close())

	w.write("sample/"+voterFile, archive.String())
	check(w.t, os.Rename(w.path("backup.key"), w.path("sample/"+keyFile)))
	check(w.t, os.CopyFS(dir, os.DirFS(w.path("sample"))))
}

// summaryWriter is the entry point of the summarizer.
const summaryWriter = `package upgrade

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestWriteSummary(t *testing.T) {
	dir := os.Getenv("SAMPLE")
	s, _ := summarize(t, dir)
	s.ComputedBy = "` + Last + `"

	text, err := json.MarshalIndent(s, "", "  ")
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, summaryFile), append(text, '\n'), 0o644))
}
`

// summarizer builds a program from the last release's source, which writes the summary of the
// sample in the directory $SAMPLE.
func summarizer(t *testing.T) string {
	t.Helper()
	return buildOnce(t, "summarizer", func(binary string) {
		source := Source(t, Last)
		dir := filepath.Join(source, "summarizer")
		check(t, os.Mkdir(dir, 0o700))
		check(t, os.WriteFile(filepath.Join(dir, "summary_test.go"), readFile(t, "summary_test.go"), 0o600))
		check(t, os.WriteFile(filepath.Join(dir, "writer_test.go"), []byte(summaryWriter), 0o600))

		run(t, dir, "env", toolchainFor(t, source), "go", "test", "-c", "-vet=off", "-trimpath", "-ldflags", "-s -w", "-o", binary)
	})
}
