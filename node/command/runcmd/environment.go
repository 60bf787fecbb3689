package runcmd

import (
	"cmp"
	"path/filepath"
	"strings"

	"fleet/node/system/process"
	"fleet/node/system/snaps"
)

// inheritedOnWindows lists the variables that scripts get from the agent's environment.
var inheritedOnWindows = []string{
	"SystemDrive", "ProgramData", "ProgramFiles", "CommonProgramFiles", "PUBLIC", "COMPUTERNAME",
	"NUMBER_OF_PROCESSORS", "PROCESSOR_ARCHITECTURE", "OS",
}

// scriptEnvironment returns the base environment of a script, before the document and command
// add to it. getenv is used only for standard Windows variables; nothing else is inherited
// from the agent.
func scriptEnvironment(goos string, account process.Account, getenv func(string) string) []string {
	if goos != "windows" {
		return []string{
			"PATH=" + snaps.ExtendPath("/", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
			"LANG=C.UTF-8",
			"HOME=" + cmp.Or(account.Home, "/"),
			"USER=" + account.Name,
			"LOGNAME=" + account.Name,
			"SHELL=" + cmp.Or(account.Shell, "/bin/sh"),
			"DEBIAN_FRONTEND=noninteractive", // apt-get must not prompt
		}
	}

	root := cmp.Or(getenv("SystemRoot"), `C:\Windows`)
	system := root + `\System32`
	path := []string{system, root, system + `\Wbem`, system + `\WindowsPowerShell\v1.0`, system + `\OpenSSH`}
	user := account.Name[strings.LastIndexByte(account.Name, '\\')+1:] // without the domain
	env := []string{
		"PATH=" + strings.Join(path, ";"),
		"PATHEXT=.COM;.EXE;.BAT;.CMD",
		"SystemRoot=" + root,
		"windir=" + root,
		"ComSpec=" + system + `\cmd.exe`,
		"USERNAME=" + user,
	}

	if account.Home != "" {
		// Scripts run as the agent's account. Its profile may lack the default directory, without which
		// installers fail.
		temp := cmp.Or(getenv("TEMP"), account.Home+`\AppData\Local\Temp`)
		if strings.EqualFold(filepath.ToSlash(account.Home), filepath.ToSlash(system+`\config\systemprofile`)) {
			temp = root + `\Temp` // the temp directory of system services
		}
		env = append(env, "USERPROFILE="+account.Home, "TEMP="+temp, "TMP="+temp)
	}

	for _, name := range inheritedOnWindows {
		if v := getenv(name); v != "" {
			env = append(env, name+"="+v)
		}
	}
	return env
}
