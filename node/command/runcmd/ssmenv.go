package runcmd

import (
	"cmp"
	"os"
	"runtime"

	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/node/system/sysfile"
)

// ssmEnvironment returns the variables that SSM Agent gives to scripts.
func ssmEnvironment(self fleet.NodeID, command fleet.CommandID) []string {
	text, _ := os.ReadFile("/etc/os-release") //nolint:errcheck // other systems have none
	release := sysfile.OSRelease(string(text))
	return []string{
		"AWS_SSM_INSTANCE_ID=" + string(self),
		"SSM_COMMAND_ID=" + string(command),
		"AWS_SSM_REGION_NAME=" + ssm.Region,
		"AWS_SSM_PLATFORM_NAME=" + cmp.Or(release["NAME"], runtime.GOOS),
		"AWS_SSM_PLATFORM_VERSION=" + release["VERSION_ID"],
	}
}
