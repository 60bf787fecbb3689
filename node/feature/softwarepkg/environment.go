package softwarepkg

// Scripts that were written for SSM's Distributor expect the variables that its agent sets in
// getEnvVars (plugins/configurepackage/ssminstaller). The values are those of its package envdetect.

import (
	"cmp"
	"os"
	"runtime"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/distributor"
	"fleet/node/ssm"
)

// distributorEnv returns the variables that describe a host to a script. Unknown values are empty.
func distributorEnv(action string, self fleet.NodeID, host distributor.Platform) []string {
	family, packageManager := familyOf(host.Name)
	return []string{
		"BWS_ACTION_NAME=" + action,
		"BWS_PLATFORM_NAME=" + host.Name,
		"BWS_PLATFORM_VERSION=" + host.Release,
		"BWS_PLATFORM_FAMILY=" + family,
		"BWS_ARCHITECTURE=" + host.Architecture,
		"BWS_INIT_SYSTEM=" + initSystem(),
		"BWS_PACKAGE_MANAGER=" + packageManager,
		"BWS_INSTANCE_ID=" + string(self),
		"BWS_REGION=" + ssm.Region,
		"BWS_ACCOUNT_ID=" + ssm.Account,
		"BWS_INSTANCE_TYPE=",
		"BWS_AVAILABILITY_ZONE=",
	}
}

func familyOf(platform string) (family, packageManager string) {
	switch platform {
	case "debian", "ubuntu", "raspbian":
		return "debian", "apt"
	case "redhat", "centos", "amazon", "oracle", "rocky", "almalinux":
		return "rhel", "yum"
	case "fedora":
		return "fedora", "dnf"
	case "suse", "opensuse", "opensuseleap":
		return "suse", "zypper"
	case "arch":
		return "arch", "pacman"
	case "gentoo":
		return "gentoo", "emerge"
	case "alpine", "windows", "mac_os_x":
		return platform, platform
	}
	return "", ""
}

func initSystem() string {
	switch {
	case runtime.GOOS == "windows":
		return "windows"
	case runtime.GOOS == "darwin":
		return "launchd"
	case isDirectory("/run/systemd/system"):
		return "systemd"
	case isDirectory("/run/openrc"):
		return "openrc"
	}
	return ""
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// proxyEnv returns the agent's proxy settings, in the lower case that curl and wget read.
func proxyEnv(getenv func(string) string) (env []string) {
	for _, name := range []string{"http_proxy", "https_proxy", "no_proxy"} {
		value := cmp.Or(getenv(strings.ToUpper(name)), getenv(name))
		if value != "" {
			env = append(env, name+"="+value)
		}
	}
	return env
}
