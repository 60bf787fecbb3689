package gateway

import (
	"net/http"
	"slices"

	"fleet/node/gateway/call"
	"fleet/node/gateway/ssmassociations"
	"fleet/node/gateway/ssmautomation"
	"fleet/node/gateway/ssmcommands"
	"fleet/node/gateway/ssmcompliance"
	"fleet/node/gateway/ssmdatasync"
	"fleet/node/gateway/ssmdocuments"
	"fleet/node/gateway/ssminventory"
	"fleet/node/gateway/ssmnodes"
	"fleet/node/gateway/ssmparameters"
	"fleet/node/gateway/ssmpatching"
	"fleet/node/gateway/ssmsessions"
	"fleet/node/gateway/ssmsettings"
	"fleet/node/gateway/ssmtags"
	"fleet/node/gateway/ssmwindows"
)

// routes returns the handler for all paths. Only requests to the API are signed: a session or link has a token instead.
func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/", s.serveAPI)
	mux.HandleFunc("GET "+healthPath, s.serveHealth)
	mux.HandleFunc("GET "+ssmsessions.DataChannelPath+"{id}", s.sessions.ServeDataChannel)
	mux.HandleFunc("GET "+ssmpatching.LinkPath+"{token}", s.patching.ServeLink)
	return mux
}

// An area is a section of the support table.
type area struct {
	title      string
	operations []call.Operation
}

func (s *Server) areas() []area {
	documents := &ssmdocuments.Service{Endpoints: s.cfg.Services, Dial: s.cfg.Dial}
	automation := &ssmautomation.Service{RequireDigest: s.cfg.RequireDigest}

	return []area{
		{"Nodes and activations", ssmnodes.Operations()},
		{"Tags", ssmtags.Operations()},
		{"Documents", documents.Operations()},
		{"Commands", ssmcommands.Operations()},
		{"Parameters", ssmparameters.Operations()},
		{"Inventory and compliance", slices.Concat(ssminventory.Operations(), ssmcompliance.Operations())},
		{"Resource data sync", ssmdatasync.Operations()},
		{"Patching", s.patching.Operations()},
		{"Associations", ssmassociations.Operations()},
		{"Maintenance windows", ssmwindows.Operations()},
		{"Automation", automation.Operations()},
		{"Sessions", s.sessions.Operations()},
		{"Service settings", ssmsettings.Operations()},
	}
}

func (s *Server) indexOperations() map[string]*call.Operation {
	var all []call.Operation
	for _, a := range s.areas() {
		all = append(all, a.operations...)
	}
	return call.ByName(all)
}
