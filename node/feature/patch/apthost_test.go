package patch

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/system/pkgtool"
)

// aptHost is a Debian 12 host with real apt and dpkg, and its mirror.
type aptHost struct {
	*testHost
	published int
}

const debList = `dpkg-query -W -f '${Package}.${Architecture} ${Version}\n'`

// newAptHost installs packages from the suite "main".
func newAptHost(t *testing.T, packages ...string) *aptHost {
	t.Helper()
	h := &aptHost{testHost: newTestHost(t, "ID=debian\nVERSION_ID=12\nVERSION_CODENAME=bookworm\n", "apt-get", "dpkg")}
	h.Env = []string{"APT_CONFIG=" + h.Path("/apt.conf")}
	h.write("/apt.conf", fmt.Sprintf(`Dir "%[1]s/"; Dir::State::status "%[1]s/var/lib/dpkg/status"; Dir::Bin::dpkg "%[1]s/usr/local/bin/dpkg";
APT::Sandbox::User "root"; APT::Architecture "amd64"; APT::Architectures { "amd64"; "i386"; }; Acquire::Languages "none";`, h.Root))
	for _, name := range []string{"apt-get", "apt-cache", "apt-config", "apt-mark"} {
		h.program(name, "")
	}
	h.program("dpkg", "--root="+h.Root+" --log=/dev/null --force-not-root,script-chrootless,unsafe-io,architecture")
	h.program("dpkg-query", "--admindir="+h.Path("/var/lib/dpkg"))
	h.write("/var/lib/dpkg/status", "")
	h.sh("mkdir -p etc/apt/preferences.d etc/apt/apt.conf.d var/lib/dpkg/info var/lib/dpkg/updates var/lib/apt/lists/partial var/cache/apt/archives/partial var/log/apt run")
	h.publish("main", "", packages...)
	h.sh("apt-get update; dpkg -i mirror/pool/*.deb")
	return h
}

// deb writes a package given as "name version; Field: value; ..." and returns its index
// entry. The fields Postinst and File give it a script and a file.
func (h *aptHost) deb(spec string) string {
	lines := strings.Split(spec, "; ")
	name, version, _ := strings.Cut(lines[0], " ")
	more := pkgtool.ParseFields(strings.Join(lines[1:], "\n"))
	control := fmt.Sprintf("Package: %s\nVersion: %s\nMaintainer: Test <test@example.org>\nDescription: test\n", name, version)
	if more["Architecture"] == "" {
		control += "Architecture: all\n"
	}
	for _, line := range lines[1:] {
		control += line + "\n"
	}
	archive := func(files ...string) string {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for i := 0; i < len(files); i += 2 {
			w.WriteHeader(&tar.Header{Name: "./" + files[i], Mode: 0o755, Size: int64(len(files[i+1])), Uid: os.Getuid(), Gid: os.Getgid()})
			w.Write([]byte(files[i+1]))
		}
		w.Close()
		return b.String()
	}
	meta, data := []string{"control", control}, []string{}
	if script := more["Postinst"]; script != "" {
		meta = append(meta, "postinst", "#!/bin/sh\n"+script+"\n")
	}
	if file := more["File"]; file != "" {
		h.write(path.Dir(file)+"/.keep", "")
		data = []string{file, version}
	}
	deb := "!<arch>\n"
	for _, m := range [][2]string{{"debian-binary", "2.0\n"}, {"control.tar", archive(meta...)}, {"data.tar", archive(data...)}} {
		deb += fmt.Sprintf("%-16s%-12d%-6d%-6d%-8d%-10d`\n%s", m[0], 0, 0, 0, 644, len(m[1]), m[1])
	}
	sum := sha256.Sum256([]byte(deb))
	file := fmt.Sprintf("pool/%s_%x.deb", name, sum[:6])
	h.write("/mirror/"+file, deb)
	return fmt.Sprintf("%sFilename: %s\nSize: %d\nSHA256: %x\n\n", control, file, len(deb), sum)
}

// publish replaces a suite and adds it to the host's sources. release has more fields.
func (h *aptHost) publish(suite, release string, packages ...string) {
	h.publishComponents(suite, release, map[string][]string{"main": packages})
}

// publishComponents is publish for a suite that has packages by component.
func (h *aptHost) publishComponents(suite, release string, packages map[string][]string) {
	h.published++
	date := time.Now().Add(time.Duration(h.published-100) * time.Minute)
	write := func(file, content string) {
		file = "/mirror/dists/" + suite + "/" + file
		h.write(file, content)
		os.Chtimes(h.Path(file), date, date) // apt compares whole seconds
	}

	components := slices.Sorted(maps.Keys(packages))
	sums := ""
	for _, component := range components {
		index := ""
		for _, spec := range packages[component] {
			index += h.deb(spec)
		}
		file := component + "/binary-amd64/Packages"
		write(file, index)
		sums += fmt.Sprintf(" %x %d %s\n", sha256.Sum256([]byte(index)), len(index), file)
	}

	if !strings.Contains(release, "Origin") {
		release += "Origin: Test\n"
	}
	names := strings.Join(components, " ")
	write("Release", fmt.Sprintf("%sSuite: %s\nDate: %s\nComponents: %s\nArchitectures: amd64\nSHA256:\n%s",
		release, suite, date.UTC().Format(time.RFC1123), names, sums))
	h.write("/etc/apt/sources.list.d/"+suite+".list", fmt.Sprintf("deb [trusted=yes arch=amd64] copy:%s %s %s\n", h.Path("/mirror"), suite, names))
}

func (h *aptHost) security(packages ...string) { h.publish("main-security", "", packages...) }
