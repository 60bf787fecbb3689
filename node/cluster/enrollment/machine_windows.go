package enrollment

import "golang.org/x/sys/windows/registry"

// machineIDs returns the system and hardware IDs, or "" where unreadable. LastConfig is the
// SMBIOS UUID.
func machineIDs() (system, hardware string) {
	read := func(path, name string) string {
		key, err := registry.OpenKey(registry.LOCAL_MACHINE, path, registry.QUERY_VALUE|registry.WOW64_64KEY)
		if err != nil {
			return ""
		}
		defer key.Close()
		value, _, _ := key.GetStringValue(name) // an empty ID is not compared
		return value
	}
	return read(`SOFTWARE\Microsoft\Cryptography`, "MachineGuid"), read(`SYSTEM\HardwareConfig`, "LastConfig")
}
