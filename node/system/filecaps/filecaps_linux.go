package filecaps

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Of returns the capabilities of a file as an argument for setcap, or "" if it has none.
func Of(f *os.File) (string, error) {
	const maxValue = 24 // bytes, in the newest format
	value := make([]byte, maxValue)
	n, err := unix.Fgetxattr(int(f.Fd()), "security.capability", value)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read the file capabilities: %w", err)
	}
	return format(value[:n]), nil
}

// names are those of capabilities(7), by number.
const names = "chown dac_override dac_read_search fowner fsetid kill setgid setuid setpcap linux_immutable " +
	"net_bind_service net_broadcast net_admin net_raw ipc_lock ipc_owner sys_module sys_rawio sys_chroot sys_ptrace " +
	"sys_pacct sys_admin sys_boot sys_nice sys_resource sys_time sys_tty_config mknod lease audit_write " +
	"audit_control setfcap mac_override mac_admin syslog wake_alarm block_suspend audit_read perfmon bpf " +
	"checkpoint_restore"

// format returns the value of the attribute as an argument for setcap, such as "cap_net_raw=ep".
//
// The value is a list of little-endian 32-bit words: flags, and then the permitted and the inheritable
// set, first for the capabilities 0 to 31, and then for 32 to 63.
func format(value []byte) string {
	const flagsWord, permittedWord, inheritableWord = 0, 1, 2
	isSet := func(word, bit int) bool {
		return len(value) >= 4*(word+1) && binary.LittleEndian.Uint32(value[4*word:])&(1<<bit) != 0
	}

	known := strings.Fields(names)
	var clauses []string
	for number := range 64 {
		skipped, bit := 2*(number/32), number%32
		sets := ""
		if isSet(skipped+inheritableWord, bit) {
			sets += "i"
		}
		if isSet(skipped+permittedWord, bit) {
			sets += "p"
		}
		if sets == "" {
			continue
		}

		if isSet(flagsWord, 0) { // the only flag makes all capabilities effective
			sets = "e" + sets
		}
		name := strconv.Itoa(number)
		if number < len(known) {
			name = "cap_" + known[number]
		}
		clauses = append(clauses, name+"="+sets)
	}
	return strings.Join(clauses, " ")
}
