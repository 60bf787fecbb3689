//go:build linux || darwin

package enrollment

import "os"

// machineIDs returns the system and hardware IDs, or "" where unavailable. macOS has neither file.
func machineIDs() (system, hardware string) {
	id, _ := os.ReadFile("/etc/machine-id")
	uuid, _ := os.ReadFile("/sys/class/dmi/id/product_uuid")
	return string(id), string(uuid)
}
