//go:build unix

package inventory

import (
	"cmp"
	"io/fs"
	"strconv"
	"syscall"
)

func owner(info fs.FileInfo, owners, groups map[string]string) (user, group string) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return "", ""
	}
	uid, gid := strconv.Itoa(int(s.Uid)), strconv.Itoa(int(s.Gid))
	return cmp.Or(owners[uid], uid), cmp.Or(groups[gid], gid)
}
