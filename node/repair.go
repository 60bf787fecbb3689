package node

import (
	"context"

	"fleet/node/cluster/enrollment"
)

// repairDataDir repairs damaged files before anything reads them, and logs what it finds. It returns
// the damage that keeps this host from voting, if any.
func repairDataDir(cfg *Config) (*enrollment.Damage, error) {
	options := enrollment.RepairOptions{DataDir: cfg.DataDir, Now: cfg.Now, Dial: cfg.Dial}
	found, err := enrollment.PrepareStart(context.Background(), options) // each request has a timeout
	for _, damage := range found {
		if damage.Stops == enrollment.StopsNothing {
			cfg.Logger.Warn("repaired a damaged file", "detail", damage.Message)
		} else {
			cfg.Logger.Error("cannot repair a file", "detail", damage.Message, "next", damage.Remedy)
		}
	}
	return enrollment.FirstWithImpact(enrollment.StopsVoting, found), err
}
