package enroll

import (
	"context"
	"fmt"

	"fleet/node/protocol/bootstrap"
)

// saveRecordScript replaces the record with stdin.
const saveRecordScript = `(
	set -e
	file=` + bootstrap.RecordFile + `
	mkdir -p "${file%/*}"
	cat >"$file.new"
	sync "$file.new"
	mv "$file.new" "$file"
)`

// loadRecord reads what earlier runs have changed for the host.
func (h *host) loadRecord(ctx context.Context) error {
	script := fmt.Sprintf("[ ! -e %[1]s ] || head -c %[2]d %[1]s", bootstrap.RecordFile, bootstrap.MaxRecord+1)
	content, err := h.run(ctx, script)
	if err != nil {
		return err
	}
	h.record, err = bootstrap.ParseRecord(content)
	return err
}

func (h *host) saveRecord(ctx context.Context) error {
	content, err := h.record.Encode()
	if err != nil {
		return err
	}
	if _, err := h.run(ctx, withInput(string(content), saveRecordScript)); err != nil {
		return fmt.Errorf("write %s: %w", bootstrap.RecordFile, err)
	}
	return nil
}
