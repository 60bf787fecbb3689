package pkgmanager

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"fleet/node/lib/pkgversion"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
)

var sampleUpdateinfo = "<updates>" + pkgtest.AdvisoryXML(patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: "2-1"}, "low", "CVE-2020-1", "") + "</updates>"

func TestUpdateinfoFiles(t *testing.T) {
	testcheck.Long(t)
	pkgtest.NeedPrograms(t, "gzip", "bzip2", "xz")
	h := &pkgtool.Tools{Root: t.TempDir(), Foreign: true}
	pkgtest.WriteFile(t, h.Path("/u"), sampleUpdateinfo)
	for _, program := range []string{"gzip", "bzip2", "xz"} {
		testcheck.NoError(t, h.Once(t.Context(), program, "-k", h.Path("/u")))
	}
	z, err := zstd.NewWriter(nil)
	same(t, "error", err, nil)
	pkgtest.WriteFile(t, h.Path("/u.zst"), string(z.EncodeAll([]byte(sampleUpdateinfo), nil)))
	read := func(content string) (ids string, err error) {
		pkgtest.WriteFile(t, h.Path("/file"), content)
		err = readElements(t.Context(), h.Path("/file"), "update", func(a *advisory) error { ids += a.ID; return nil })
		return ids, err
	}
	damaged := []string{"", "plain text", "\x00ZCK1", "<updates><update>" + strings.Repeat(" ", maxElement) + "</update></updates>"}
	for _, name := range []string{"u", "u.gz", "u.bz2", "u.xz", "u.zst"} {
		content := string(pkgtool.ReadSmall(h.Path(name)))
		ids, err := read(content)
		same(t, name, fmt.Sprint(ids, err), "SA-CVE-2020-1<nil>")
		damaged = append(damaged, content[:len(content)/2])
	}
	for _, content := range damaged {
		if _, err := read(content); err == nil {
			t.Errorf("%.30q: want an error", content)
		}
	}
}

func TestUpdateinfoDates(t *testing.T) {
	for _, text := range []string{"1577923200", "2020-01-02", "2020-01-02 00:00", "2020-01-02 00:00:00", "2020-01-02 00:00:00 UTC", "2020-01-02T01:00:00+01:00"} {
		a := advisory{Issued: advisoryDate{"2019-01-01"}, Updated: advisoryDate{text}}
		same(t, text, a.fix().Revised.Format(time.DateTime), "2020-01-02 00:00:00")
	}
}

// The host has app 1 of stream "on", context "ours", and is offered app 3.
func TestUpdateinfoModules(t *testing.T) {
	version := func(v string) patchspec.Target {
		return patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: v + "-1.module"}
	}
	entry := func(v, id, stream, context string) string {
		return pkgtest.AdvisoryXML(version(v), "low", id, fmt.Sprintf(`<module name="m" stream=%q context=%q/>`, stream, context))
	}
	text := entry("1", "installed", "on", "ours") + entry("2", "pruned", "on", "new") + entry("4", "absent", "on", "ours") +
		entry("2", "inactive", "off", "ours") + entry("4", "other-context", "on", "theirs") + pkgtest.AdvisoryXML(version("9"), "low", "untagged", "") +
		strings.Replace(entry("3", "retracted", "on", "ours"), "stable", "retracted", 1)
	f := &patchscan.Found{Compare: pkgversion.RPM, Packages: []patchspec.Package{{Target: version("1")}}, Updates: map[string][]patchscan.Update{"app.noarch": {{Target: version("3")}}}, Fixes: map[string][]patchscan.Fix{}}
	c, installed := &catalog{vendors: map[patchspec.Target]string{version("1"): ""}}, map[string][]*patchspec.Package{"app": f.Newest()}
	e := &errata{retracted: map[patchspec.Target]bool{}, contexts: map[moduleStream]bool{}}
	same(t, "error", decodeElements(t.Context(), strings.NewReader(text), "update", func(a *advisory) error { e.add(a, c, installed); return nil }), nil)
	e.assign(f, c, installed, map[[2]string]string{{"m", "state"}: "enabled", {"m", "stream"}: "on"})
	var ids []string
	for _, x := range f.Fixes["app.noarch"] {
		ids = append(ids, x.IDs[1])
	}
	same(t, "fixes", strings.Join(ids, " "), "installed pruned absent")
}

func FuzzRPMMetadata(f *testing.F) {
	f.Add([]byte(sampleUpdateinfo))
	f.Add([]byte(`<package><name>a</name><version ver="1"/><format><obsoletes><entry name="b" flags="LT" ver="1"/></obsoletes></format></package>`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decompress(bufio.NewReader(bytes.NewReader(b))); err == nil {
			_ = decodeElements(t.Context(), io.LimitReader(r, 1<<20), "update", func(a *advisory) error { a.fix(); return nil })
			_ = r.Close()
		}
		_ = decodeElements(t.Context(), bytes.NewReader(b), "package", func(p *primaryPackage) error { p.build(""); return nil })
	})
}
