package exportspec

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/fileset"
)

func debianDescription(packages ...string) *Description {
	return &Description{Packages: packages, Sources: Sources{
		Release: map[string]string{"ID": "debian", "VERSION_ID": "12"}, Architectures: []string{"amd64"}, Settings: map[string]string{AptValidity: "false"},
		Lists: []AptList{{Name: "list", URL: "https://repo.example/debian", Suite: "bookworm", Component: "main"}}, Preferences: "Pin: origin é\n",
	}}
}

func sampleRequest() *Request {
	r := NewRequest(time.Date(2026, 12, 1, 9, 0, 0, 1, time.UTC))
	for _, packages := range []string{"a b c d e f g h i", "b j", "j b"} {
		r.Add(debianDescription(strings.Fields(packages)...))
	}
	r.Add(&Description{Packages: []string{"a"}, Sources: Sources{
		Release: map[string]string{"ID": "rocky", "VERSION_ID": "9.4"}, Architectures: []string{"x86_64"}, Variables: map[string]string{"releasever": "9"},
		Repositories: []RPMRepository{{"base", "name", map[string]string{"baseurl": "https://repo.example/9"}}}, Modules: map[string]string{"php.module": "[php]\n"},
	}})
	r.Have = []Held{{"snapshot nov", []fileset.Entry{{Name: "package/a", File: fileset.File{SHA256: fleet.Sum(nil).String(), Size: 7}}}}}
	return r
}

func TestRequestRoundTrip(t *testing.T) {
	r := sampleRequest()
	testcheck.Golden(t, "request.json", r.Encode())
	if s := r.Systems[0]; len(r.Systems) != 2 || len(s.Hosts) != 2 || len(s.PackagesOf(s.Hosts[0])) != 9 || !slices.Equal(s.PackagesOf(s.Hosts[1]), []string{"b", "j"}) {
		t.Errorf("got %d systems, the first with the hosts %08b", len(r.Systems), s.Hosts)
	}
	saved := "\ufeff" + strings.ReplaceAll(string(r.Encode()), "\n", "\r\n")
	wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(saved)))
	for name, b := range map[string][]byte{"unchanged": r.Encode(), "BOM and CRLF": []byte(saved), "PowerShell's UTF-16": wide} {
		if got, err := ParseRequest(b); err != nil || !reflect.DeepEqual(got, r) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestInvalidRequest(t *testing.T) {
	for name, tt := range map[string]struct{ old, text, want string }{
		"truncated":          {"\n}\n", "", "not a complete bundle request"},
		"unknown version":    {"request 1", "request 2", "unknown format"},
		"no systems":         {`"Systems"`, `"Other"`, "describes no host"},
		"null system":        {`"Systems": [`, `"Systems": [null,`, "describes no host"},
		"no architecture":    {`"amd64"`, "", "invalid system"},
		"long name":          {"amd64", strings.Repeat("a", 201), "invalid name"},
		"other apt setting":  {AptValidity, "APT::Update::Pre-Invoke", "invalid setting"},
		"quote in a setting": {`"false"`, `"a\";"`, "invalid setting"},
		"option in a source": {"https://repo.example/debian", "[trusted=yes]", "invalid source"},
		"other dnf setting":  {"baseurl", "sslclientkey", "invalid setting"},
		"line in a URL":      {"example/9", `example/9\ngpgcheck=0`, "invalid setting"},
		"main section":       {`"base"`, `"main"`, "invalid repository"},
		"path as a module":   {"php.module", "../php.module", "invalid name"},
		"path as a variable": {"releasever", "../releasever", "invalid name"},
		"large held file":    {`"Size": 7`, `"Size": 4294967296`, "exceeds 4 GiB"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := ParseRequest(bytes.Replace(sampleRequest().Encode(), []byte(tt.old), []byte(tt.text), 1))
			testcheck.Error(t, err, fleet.Invalid, tt.want)
		})
	}
}

func FuzzParseRequest(f *testing.F) {
	f.Add(sampleRequest().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := ParseRequest(b)
		if err != nil {
			return
		}
		for _, s := range r.Systems {
			for _, host := range s.Hosts {
				s.PackagesOf(host)
			}
		}
		if again, err := ParseRequest(r.Encode()); err != nil || !bytes.Equal(again.Encode(), r.Encode()) {
			t.Errorf("%s does not round-trip: %v", r.Encode(), err)
		}
	})
}

// packDescription returns JSON as fleet:describePackages prints it.
func packDescription(text []byte) string {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	z.Write(text)
	z.Close()
	return base64.StdEncoding.EncodeToString(b.Bytes())
}

func TestReadDescription(t *testing.T) {
	want := debianDescription("a")
	text, _ := json.Marshal(want)
	good := packDescription(text)
	if got, err := ReadDescription(strings.NewReader(good)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for name, output := range map[string]string{
		"empty": "", "truncated": good[:len(good)/2],
		"other setting": packDescription(bytes.Replace(text, []byte(AptValidity), []byte("Dir"), 1)),
		"too large":     packDescription(append(bytes.Repeat([]byte(" "), maxDescription), text...)),
	} {
		if _, err := ReadDescription(strings.NewReader(output)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// One host's description must not invalidate the request of the whole room.
func FuzzReadDescription(f *testing.F) {
	text, _ := json.Marshal(debianDescription("a", "b"))
	f.Add(text)
	f.Add([]byte(packDescription(text)))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, output := range []string{string(b), packDescription(b)} {
			if d, err := ReadDescription(strings.NewReader(output)); err == nil {
				r := sampleRequest()
				r.Add(d)
				_, err := ParseRequest(r.Encode())
				testcheck.NoError(t, err)
			}
		}
	})
}
