package patch

import (
	"cmp"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/system/sysfile"
)

// Open finds the package manager of this host.
func Open(t *Tools) (Manager, OSRelease, error) {
	r := ReadRelease(t.Path("/etc/os-release"))
	system, _ := r.System()

	var m Manager
	if system != "" && definition.Patchable(system) {
		if definition.UsesApt(system) {
			m = aptManager(t, r)
		} else {
			m = rpmManager(t, r)
		}
	}
	if m == nil {
		name := cmp.Or(r["PRETTY_NAME"], "this system")
		return nil, r, fleet.Errorf(fleet.Invalid, "patching is not supported on %s: it requires apt, dnf, yum or zypper", name)
	}
	return m, r, nil
}

// aptManager returns nil if apt is not installed.
func aptManager(t *Tools, r OSRelease) Manager {
	if t.Find("apt-get") == "" {
		return nil
	}
	if r["ID"] != "debian" && r["ID"] != "ubuntu" { // a derivative has codenames of its own
		return &apt{Tools: t, codename: r["UBUNTU_CODENAME"]}
	}
	return &apt{Tools: t, codename: r["VERSION_CODENAME"]}
}

// OSRelease holds the fields of os-release.
type OSRelease map[string]string

func ReadRelease(path string) OSRelease {
	return sysfile.OSRelease(string(ReadSmall(path))) // a missing file is reported later as an unsupported system
}

// systems maps the IDs of os-release to SSM's names.
var systems = map[string]struct{ system, product string }{
	"debian":    {"DEBIAN", "Debian"},
	"ubuntu":    {"UBUNTU", "Ubuntu"},
	"raspbian":  {"RASPBIAN", "Raspbian"},
	"rhel":      {"REDHAT_ENTERPRISE_LINUX", "RedhatEnterpriseLinux"},
	"rocky":     {"ROCKY_LINUX", "RockyLinux"},
	"almalinux": {"ALMA_LINUX", "AlmaLinux"},
	"centos":    {"CENTOS", "CentOS"},
	"ol":        {"ORACLE_LINUX", "OracleLinux"},
	"amzn":      {"AMAZON_LINUX_2023", "AmazonLinux"},
	"suse":      {"SUSE", "Suse"},
	"sles":      {"SUSE", "Suse"},
	"fedora":    {"FEDORA", "Fedora"},
}

// System returns the SSM operating system and product for the release's ID or, failing that,
// its ID_LIKE.
func (r OSRelease) System() (system, product string) {
	for _, id := range append([]string{r["ID"]}, strings.Fields(r["ID_LIKE"])...) {
		if s, ok := systems[id]; ok {
			if id == "amzn" && r["VERSION_ID"] == "2" {
				s.system = "AMAZON_LINUX_2"
			} else if id == "amzn" && strings.HasPrefix(r["VERSION_ID"], "201") { // 2011.09 to 2018.03
				s.system = "AMAZON_LINUX"
			}
			return s.system, s.product + r["VERSION_ID"]
		}
	}
	return "", ""
}

// System is the OperatingSystem of the baselines that apply to the report's host.
func (r *Report) System() string {
	if strings.HasPrefix(r.Product, "Windows") {
		return definition.Windows
	}
	for id, s := range systems {
		if version, ok := strings.CutPrefix(r.Product, s.product); ok {
			system, _ := OSRelease{"ID": id, "VERSION_ID": version}.System()
			return system
		}
	}
	return ""
}
