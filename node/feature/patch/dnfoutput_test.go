package patch

import (
	"encoding/xml"
	"fmt"
	"os"
	"strings"
	"testing"
)

// These samples follow the source code of dnf5 5.4 and yum 3.4.3. They are not recordings.
const (
	dnf5Table = `Package          Arch   Version Repository      Size
Upgrading:
 app             x86_64 1:2-1   updates      1.0 KiB
   replacing app x86_64 0:1-1   <unknown>    1.0 KiB
Installing:
 new             noarch 0:2-1   updates      0.0   B
   replacing old noarch 0:1-1   fedora       0.0   B
Installing weak dependencies:
 dep             noarch 0:1-1   updates      0.0   B

Transaction Summary:
 Installing:         2 packages
 Upgrading:          1 package
 Replacing:          2 packages
`
	yumTable = `Resolving Dependencies
---> Package app.x86_64 0:1-1 will be updated

=========================================
 Package  Arch    Version  Repository
                                     Size
=========================================
Installing:
 new      noarch  2-1      updates  1.0 k
     replacing  old.noarch 1-1
Updating:
 app
          x86_64  1:2-1    updates  1.0 k
Installing for dependencies:
 dep      noarch  1-1      updates  1.0 k

Transaction Summary
=========================================
Install  1 Package (+1 Dependent package)
Upgrade  1 Package

Total download size: 3.0 k
Exiting on user command
`
	sampleDatabase  = "app\tx86_64\t1-1\t1\tV\nold\tnoarch\t1-1\t1\tV\nheld\tnoarch\t1-1\t1\tV\n"
	sampleQuery     = "|app x86_64 1:2-1 updates\n\n|held noarch 0:2-1 updates\n\n|new noarch 0:2-1 updates\nolder\nold < 2\n\n"
	sampleListing   = "Available Packages\napp.x86_64\n             1:2-1  updates\nnew.noarch   2-1    updates\n"
	sampleObsoletes = "new.noarch      2-1  updates\n    old.noarch  1-1  @base\n"
)

func TestDnf5AndYumScripted(t *testing.T) {
	const yumCache = "/var/cache/fleet/yum"
	const specs = " app-1:2-1.x86_64 new-0:2-1.noarch"
	for _, c := range []struct{ program, osRelease, cache, cases string }{
		{"dnf5", "ID=fedora\nVERSION_ID=42\n", "/var/cache/fleet/dnf/updates-0123456789abcdef/repodata", `
			*--disableexcludes*) exit 2;;
			*repolist) printf 'repo id repo name\nupdates Updates\n';;
			*repoquery*) echo '` + sampleQuery + `';;
			*check-upgrade) printf 'Upgrades\napp.x86_64 1:2-1 updates\n'; exit 100;;
			*'list --obsoletes') printf 'Obsoleting packages\n` + sampleObsoletes + `';;
			*--assumeno*'upgrade` + specs + `') echo '` + dnf5Table + `'; echo 'Operation aborted by the user.' >&2; exit 1;;`},
		{"yum", "ID=amzn\nVERSION_ID=2\n", yumCache + "/updates", `
			*repolist) printf 'repo id           repo name status\n!updates/2/x86_64 Updates        4\n';;
			*--disableexcludes=all*available) echo '` + sampleListing + `held.noarch 2-1 updates';;
			*available) echo '` + sampleListing + `';;
			*obsoletes) printf 'Obsoleting Packages\n` + sampleObsoletes + `';;
			*--assumeno*'update-to` + specs + `') echo '` + yumTable + `'; exit 1;;`},
	} {
		t.Run(c.program, func(t *testing.T) {
			h := newTestHost(t, c.osRelease, "sh")
			h.write("/rpm", "#!/bin/sh\ntest $1 != -qa || printf '"+sampleDatabase+"'\n")
			h.write("/tool", "#!/bin/sh\ncd "+h.Root+"\ncase \"$*\" in $(cat garbled)) echo what is this thing;;\n"+
				"*makecache*) mkdir -p ."+c.cache+"; cp mirror/* ."+c.cache+" || test -e ."+yumCache+"/updates/repomd.xml;;"+c.cases+"\n*) exit 2;; esac\n")
			h.sh("mkdir bin; touch garbled; cp rpm bin; cp tool bin/" + c.program)
			h.write("/mirror/repomd.xml", `<repomd><data type="updateinfo"><location href="repodata/u.xml.gz"/></data></repomd>`)
			advisories := ""
			for _, p := range []Target{{Name: "app", Arch: "x86_64", Version: "1:2-1"}, {Name: "new", Arch: NoArch, Version: "2-1"}, {Name: "held", Arch: NoArch, Version: "2-1"}} {
				advisories += advisoryXML(p, "important", "CVE-2020-1", "")
			}
			h.write("/mirror/u.xml.gz", "<updates>"+advisories+"</updates>")
			r := h.scan("")
			same(t, "plan", planned(r), "upgrade app.x86_64 1-1 -> 1:2-1, install dep.noarch 1-1, install new.noarch 2-1, remove old.noarch 1-1")
			wantPart(t, states(r), "Missing held.noarch 1-1 -> 2-1 Security Important: held on this host")
			for _, pattern := range []string{"*repolist", "*excludes*", "*obsoletes"} {
				h.write("/garbled", pattern)
				wantUnknown(t, h.scan(""), "cannot parse")
			}
			same(t, "remove", os.RemoveAll(h.Path("/mirror")), nil)
			wantUnknown(t, h.scan(""), "cannot refresh")
		})
	}
}

func TestDnfDamagedTable(t *testing.T) {
	installed, _, err := parseRPM(sampleDatabase)
	same(t, "error", err, nil)
	for _, table := range []string{dnf5Table, yumTable} {
		for _, edit := range [][2]string{
			{table, ""}, {"Transaction Summary", ""}, {"Installing:", "Reinstalling:"}, {"1:2-1", "1:2"}, {" dep ", "   dep "}, {"\n app", "\n other"},
			{"replacing old", "displacing old"}, {"replacing  old", "displacing  old"},
		} {
			if steps, err := parseTransaction(strings.Replace(table, edit[0], edit[1], 1), installed); err == nil && strings.Contains(table, edit[0]) {
				t.Errorf("%q: got %v, want an error", edit, steps)
			}
		}
	}
}

func FuzzRPMOutput(f *testing.F) {
	for _, seed := range []string{
		dnf5Table, yumTable, sampleDatabase, sampleQuery, sampleListing, sampleObsoletes, "repo id x\na b\n", "--\nil | a | package | 1-1 | noarch | r\n",
		`<stream><install-summary><to-upgrade><solvable type="package" name="app" arch="x86_64" edition="2-1"/></to-upgrade></install-summary></stream>`,
	} {
		f.Add(seed)
	}
	installed, _, _ := parseRPM(sampleDatabase)
	f.Fuzz(func(t *testing.T, out string) {
		_, _, _ = parseRPM(out)
		_, _ = parseRepolist(out)
		_, _ = parseListing(out)
		_, _ = parseZypperLocks(out)
		satisfies(installed[0].Target, "app "+out)
		if builds, err := parseRepoquery(out); err == nil && len(builds) == 0 && strings.TrimSpace(out) != "" {
			t.Error("text was read as an empty list")
		}
		steps, _ := parseTransaction(out, installed)
		if o := new(zypperOutput); xml.Unmarshal([]byte(out), o) == nil {
			rows, _ := o.transaction()
			steps, _ = tableSteps(rows, installed)
		}
		for _, s := range steps {
			same(t, fmt.Sprint(s, " has a version"), s.From+s.To != "", true)
		}
	})
}
