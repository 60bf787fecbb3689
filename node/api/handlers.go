package api

import (
	"fleet/node/api/accessapi"
	"fleet/node/api/associationapi"
	"fleet/node/api/auditapi"
	"fleet/node/api/backupapi"
	"fleet/node/api/clusterview"
	"fleet/node/api/commandapi"
	"fleet/node/api/coverageapi"
	"fleet/node/api/definitionapi"
	"fleet/node/api/executionapi"
	"fleet/node/api/hostapi"
	"fleet/node/api/inventoryapi"
	"fleet/node/api/quorumapi"
	"fleet/node/api/secretapi"
	"fleet/node/api/sessionapi"
	"fleet/node/api/statusapi"
)

// handlers has the handlers of each subject.
type handlers struct {
	access       *accessapi.Handlers
	associations *associationapi.Handlers
	audit        *auditapi.Handlers
	backups      *backupapi.Handlers
	commands     *commandapi.Handlers
	coverage     *coverageapi.Handlers
	definitions  *definitionapi.Handlers
	executions   *executionapi.Handlers
	hosts        *hostapi.Handlers
	inventory    *inventoryapi.Handlers
	quorum       *quorumapi.Handlers
	secrets      *secretapi.Handlers
	sessions     *sessionapi.Handlers
	status       *statusapi.Handlers
}

// newHandlers gives each subject the part of the configuration that it needs.
func (s *Server) newHandlers() *handlers {
	cfg := &s.cfg
	cluster := &clusterview.Source{StateWriter: cfg.StateWriter, Lost: cfg.Lost, Now: cfg.Now, FleetTime: cfg.FleetTime}

	// The order matters: inventory and status take methods of subjects that come before them.
	h := new(handlers)
	h.access = &accessapi.Handlers{
		StateWriter: cfg.StateWriter,
		FleetTime:   cfg.FleetTime,
		Cluster:     cluster,
	}
	h.associations = &associationapi.Handlers{
		StateWriter: cfg.StateWriter,
		InventoryDB: cfg.InventoryDB,
		Catalog:     cfg.Catalog,
		Runs:        cfg.Runs,
		FleetTime:   cfg.FleetTime,
		Cluster:     cluster,
		HostsPage:   cfg.hostsPage,
	}
	h.audit = &auditapi.Handlers{
		StateWriter: cfg.StateWriter,
		Self:        cfg.Self,
		Trail:       cfg.Trail,
		Notes:       cfg.Notes,
		CheckAudit:  cfg.CheckAudit,
		Cluster:     cluster,
		Heartbeat:   cfg.Heartbeat,
		Logger:      cfg.Logger,
	}
	h.backups = &backupapi.Handlers{
		StateWriter: cfg.StateWriter,
		RPC:         cfg.RPC,
		Files:       cfg.Files,
		Backups:     cfg.Backups,
		Catalog:     cfg.Catalog,
		Now:         cfg.Now,
		BackupSlots: make(chan struct{}, backupapi.MaxBackups),
	}
	h.commands = &commandapi.Handlers{
		StateWriter: cfg.StateWriter,
		Prefetch:    cfg.Prefetch,
		Heartbeat:   cfg.Heartbeat,
		Logger:      cfg.Logger,
	}
	h.coverage = &coverageapi.Handlers{
		StateWriter: cfg.StateWriter,
		Now:         cfg.Now,
		FleetTime:   cfg.FleetTime,
		Cluster:     cluster,
		Drained:     h.associations.DrainedHosts,
	}
	h.definitions = &definitionapi.Handlers{
		Files:     cfg.Files,
		Stores:    cfg.Stores,
		TestSink:  cfg.TestSink,
		FleetTime: cfg.FleetTime,
	}
	h.executions = &executionapi.Handlers{
		StateWriter: cfg.StateWriter,
		Now:         cfg.Now,
		FleetTime:   cfg.FleetTime,
		Cluster:     cluster,
	}
	h.hosts = &hostapi.Handlers{
		InventoryDB: cfg.InventoryDB,
		FleetTime:   cfg.FleetTime,
		Cluster:     cluster,
	}
	h.inventory = &inventoryapi.Handlers{
		InventoryDB:  cfg.InventoryDB,
		Advisories:   cfg.Advisories,
		Collect:      cfg.Collect,
		Cluster:      cluster,
		Associations: h.associations.AssessAll,
	}
	h.quorum = &quorumapi.Handlers{
		StateWriter: cfg.StateWriter,
		RPC:         cfg.RPC,
		Lost:        cfg.Lost,
		Now:         cfg.Now,
		AddressOf:   s.addressOf,
	}
	h.secrets = &secretapi.Handlers{
		StateWriter: cfg.StateWriter,
		OpenSecret:  cfg.OpenSecret,
		InputKey:    cfg.InputKey,
	}
	h.sessions = &sessionapi.Handlers{
		Reach:     cfg.Reach,
		Sessions:  cfg.Sessions,
		Recording: cfg.Recording,
		Now:       cfg.Now,
		MarkRelay: markRelay,
	}
	h.status = &statusapi.Handlers{
		Self:            cfg.Self,
		Version:         cfg.Version,
		Now:             cfg.Now,
		Cluster:         cluster,
		BackupSchedules: h.backups.BackupSchedules,
		OpenCommands:    h.commands.OpenCommands,
		OwnWarnings:     cfg.Warnings,
		LeaderWarnings:  cfg.LeaderWarnings,
		Absence:         cfg.Absence,
	}
	return h
}
