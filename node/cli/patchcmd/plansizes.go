package patchcmd

import (
	"fmt"
	"io"

	"fleet/node/spec/patchspec"
)

// writePlanSizes prints what the hosts' plans download, and the disk space that they need.
func (p *patchView) writePlanSizes(w io.Writer) {
	p.writeHostTable(w, []string{"DOWNLOAD", "GROWTH", "SPACE NEEDED"}, planSizeRows)
}

// planSizeRows returns one row for a host. It omits the free space, so that similar hosts share a row.
func planSizeRows(r *patchspec.Report) [][]string {
	if r.Plan == nil || r.Plan.Size == nil {
		return nil
	}
	size := r.Plan.Size

	needed := ""
	for i, d := range size.Disks {
		if i > 0 {
			needed += ", "
		}
		needed += mebibytes(d.Needed) + " in " + d.Path
	}
	return [][]string{{mebibytes(size.Download), mebibytes(size.Growth), needed}}
}

func mebibytes(bytes int64) string { return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20)) }
