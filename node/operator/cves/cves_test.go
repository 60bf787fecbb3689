package cves

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ulikunitz/xz"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
)

func record(id, published string) string {
	return fmt.Sprintf(`{"id":%q,"modified":"2026-01-09T00:00:00Z","published":%q,"affected":[{"package":{"ecosystem":"Debian:12","name":"a"},"versions":["1"]}]}`, id, published)
}

var first, second = record("DSA-1-1", "2026-01-02"), record("DSA-2-1", "2026-01-01")

const other, page = `{"name":"not an advisory"}`, "<html>403 Forbidden</html>"

// pack applies formats to pairs of names and contents, or to a single content.
func pack(formats string, files ...string) string {
	for format := range strings.FieldsSeq(formats) {
		var b bytes.Buffer
		var w io.Closer
		switch format {
		case "gz":
			w = gzip.NewWriter(&b)
		case "xz":
			w, _ = xz.WriterConfig{DictCap: 4096}.NewWriter(&b)
		case "tar":
			archive := tar.NewWriter(&b)
			for w = archive; len(files) > 0; files = files[2:] {
				archive.WriteHeader(&tar.Header{Name: files[0], Size: int64(len(files[1]))})
				io.WriteString(archive, files[1])
			}
		case "zip":
			archive := zip.NewWriter(&b)
			for w = archive; len(files) > 0; files = files[2:] {
				member, _ := archive.Create(files[0])
				io.WriteString(member, files[1])
			}
		}
		if format == "gz" || format == "xz" {
			io.WriteString(w.(io.Writer), files[0])
		}
		w.Close()
		files = []string{b.String()}
	}
	return files[0]
}

// reduce reads a folder with pairs of names and contents, and returns the file of the first release.
func reduce(t *testing.T, files ...string) (summary, content string, _ error) {
	dir := t.TempDir()
	for ; len(files) > 0; files = files[2:] {
		name := filepath.Join(dir, files[0])
		testcheck.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(files[1]), 0o600)))
	}
	r := &Reducer{Now: time.Date(2026, 1, 10, 0, 0, 0, 0, time.UTC), Keep: func(r advisory.Release) bool { return r != "debian-11" }}
	r.Later = []advisory.Release{"debian-12", "debian-13"}
	defer r.Close()
	all, err := r.Read(t.Context(), []string{dir})
	if err != nil {
		return "", "", err
	}
	for _, one := range all {
		summary += fmt.Sprint(one.Release, " ", one.Records, " ", one.Newest.Format(time.DateOnly))
	}
	summary = strings.Join(append([]string{summary}, r.Notes...), "; ")
	b, err := os.ReadFile(all[0].Path)
	return summary, string(b), errors.Join(err, r.LeftOut())
}

func TestFormatsGiveEqualBytes(t *testing.T) {
	members := []string{"a/1.json", first, "a/.hidden.json", page, "a/package.json", other, "b/2.JSON", second, "README", page}
	_, want, err := reduce(t, members...)
	testcheck.NoError(t, err)
	for _, files := range [][]string{
		append(members, ".git/x.json", page),
		{"all.zip", pack("zip", members...)},
		{"all.tar", pack("tar", members...)},
		{"all.tgz", pack("tar gz", members...)},
		{"all.tar.xz", pack("tar xz", members...)},
		{"lines.jsonl", first + "\r\n" + second + "\r\n"},
		{"array.json.gz", pack("gz", " ["+first+","+second+"]\n")},
		{"bom.json", "\xef\xbb\xbf" + first + second},
		{"utf16.json", "\xff\xfe" + strings.Join(strings.Split(first+second, ""), "\x00") + "\x00"},
		{"ustar.json", `{"note":"` + strings.Repeat(" ", 248) + `ustar",` + first[1:] + second},
		{"skipped.json", first + second + strings.Replace(first, "Debian:12", "Debian:11", 1)},
		{"debian-12" + advisory.FileSuffix, want},
	} {
		if summary, got, err := reduce(t, files...); summary != "debian-12 2 2026-01-02" || got != want {
			t.Errorf("%s: %q, equal bytes %v, %v", files[0], summary, got == want, err)
		}
	}
}

func TestTruncatedDownloads(t *testing.T) {
	members := []string{"1.json", first, "2.json", second}
	for name, whole := range map[string]string{
		"zip": pack("zip", members...), "tar": pack("tar", members...), "tar.gz": pack("tar gz", members...), "tar.xz": pack("tar xz", members...),
		"json": "[" + first + "," + second + "]", "json.gz": pack("gz", first+second), "json.xz": pack("xz", first+second),
	} {
		file := filepath.Join(t.TempDir(), name)
		testcheck.NoError(t, os.WriteFile(file, []byte(whole), 0o600))
		for n := len(whole) - 1; n >= 0; n-- {
			testcheck.NoError(t, os.Truncate(file, int64(n)))
			r := &Reducer{Keep: func(advisory.Release) bool { return false }, Skipped: map[advisory.Release]bool{}}
			if err := wrapMemberError(name, r.readFile(t.Context(), file)); err == nil {
				t.Errorf("%s: no error for %d of %d bytes", name, n, len(whole))
			}
		}
	}
}

func TestDatesAndBadInput(t *testing.T) {
	future := record("DSA-3-1", "2026-01-12")
	withdrawn := `{"withdrawn":"2026-01-03",` + strings.Replace(first[1:], "Debian:12", "Debian:10", 1)
	undated := strings.Replace(second, "2026-01-09T", "", 1)
	mistyped := `{"aliases":7,` + second[1:]
	for _, c := range []struct {
		files []string
		want  string
	}{
		{[]string{"1.json", first + first + future}, "debian-12 2 2026-01-02"},
		{[]string{"1.json", second + `{"withdrawn":"2026-01-03",` + first[1:]}, "debian-12 2 2026-01-01"},
		{[]string{"1.json", future}, "all advisories for debian-12 are withdrawn, undated or dated in the future"},
		{[]string{"1.json", first, "all.zip", page}, "all.zip: expected OSV records"},
		{[]string{"1.json", "{\x00}\x00"}, "invalid character"},
		{[]string{"1.json", first + other + second}, "debian-12 2 2026-01-02; left out 1 advisory record"},
		{[]string{"all.zip", pack("zip", "1.json", undated, "2.json", first)}, `1.json: invalid record "DSA-2-1"`},
		{[]string{"1.json", mistyped + first}, "debian-12 1 2026-01-02; left out 1 advisory record"},
		{[]string{"1.json", first + strings.Repeat(undated, 12)}, "; and 2 more"},
		{[]string{"1.json", undated}, "there are no valid advisories"},
		{[]string{"1.json", first + withdrawn}, "debian-12 1 2026-01-02; left out debian-10, because all of its advisories are withdrawn; <nil>"},
		{[]string{"1.json", withdrawn}, "no advisories remain: left out debian-10"},
		{[]string{"package.json", other}, "it has no advisories"},
		{[]string{"all.zip", pack("zip", "inner.zip", pack("zip", "1.json", first))}, "inner.zip: the archive contains another"},
	} {
		if summary, _, err := reduce(t, c.files...); !strings.Contains(fmt.Sprint(summary, "; ", err), c.want) {
			t.Errorf("got %q, %v; want %s", summary, err, c.want)
		}
	}
}

func TestImportCheck(t *testing.T) {
	at := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		records, days int
		force         bool
		want          string
	}{
		{90, 0, false, "<nil>"},
		{1, -1, true, "<nil>"},
		{89, 1, false, "the new data for debian-12 has 89 records, and the fleet's has 100"},
		{1, -1, false, "the new data for debian-12 ends on 2026-01-01 00:00:00, and the fleet's on 2026-01-02 00:00:00: it is older"},
	} {
		err := (&Import{Force: c.force}).check(&Data{Release: "debian-12", Records: 100, Newest: at}, &Reduced{Records: c.records, Newest: at.AddDate(0, 0, c.days)})
		if fmt.Sprint(err) != c.want || errors.Is(err, ErrOlder) != strings.HasSuffix(c.want, "older") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestParseID(t *testing.T) {
	for text, want := range map[string]string{
		" cve-2026-0001\n": "CVE-2026-0001", "2026-0001": "CVE-2026-0001", "CVE\u20112026\u20130001": "CVE-2026-0001", "alsa-2026:1": "ALSA-2026:1",
		"CVE-2026-1": "", "openssl": "", "": "",
	} {
		if got, err := ParseID(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

// Debian 12 has dropped python2.7, so the vendor lists its CVE only for Debian 11. Debian 12's data must
// still recognize that package, but must not claim to list the CVE.
func TestLaterReleaseLearnsOfLeftovers(t *testing.T) {
	const cve = "CVE-2026-0001"
	const only11 = `{"id":"DEBIAN-` + cve + `","modified":"2026-01-09T00:00:00Z","affected":[{"package":{"ecosystem":"Debian:11","name":"python2.7"},` +
		`"ranges":[{"type":"ECOSYSTEM","events":[{"introduced":"0"}]}]}]}`

	summary, content, err := reduce(t, "1.json", first, "2.json", only11)
	testcheck.NoError(t, err)
	data, err := advisory.Load(strings.NewReader(content))
	testcheck.NoError(t, err)

	// Debian 13 is wanted too, but the sources have no record of its own.
	if want := "debian-12 1 2026-01-02"; summary != want {
		t.Errorf("got %q, want %q", summary, want)
	}
	leftover := advisory.Package{Name: "python2.7", Version: "2.7.18-8", Source: "python2.7", SourceVersion: "2.7.18-8"}
	if why := data.WhyLeftOver(leftover, func(id string) bool { return id == cve }); !strings.Contains(why, "debian-11") {
		t.Errorf("got the doubt %q, want python2.7 to be left over from debian-11", why)
	}
	if record := data.Describe(cve); record != nil {
		t.Errorf("got the record %+v, want the CVE to be unlisted", record)
	}
}
