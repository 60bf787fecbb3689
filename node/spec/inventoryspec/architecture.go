package inventoryspec

import "runtime"

// linuxMachines maps GOARCH to the kernel's name, where they differ.
var linuxMachines = map[string]string{"amd64": "x86_64", "arm64": "aarch64", "386": "i686", "arm": "armv7l"}

// GoArchitecture returns the GOARCH of an agent that reports this Instance.Architecture.
func GoArchitecture(reported string) string {
	for goarch, name := range linuxMachines {
		if name == reported {
			return goarch
		}
	}
	return reported
}

// ThisArchitecture returns the kernel's name for the architecture, which can differ from GOARCH.
func ThisArchitecture() string {
	if name := linuxMachines[runtime.GOARCH]; name != "" && runtime.GOOS == "linux" {
		return name
	}
	return runtime.GOARCH
}
