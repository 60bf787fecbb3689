package fleet

// MaxHosts is the most hosts that can be enrolled at once: 10,000, and room for quorum
// hosts and for hosts that await removal. Apply enforces it, so a different value needs a
// new feature level.
const MaxHosts = 10_100

// CodeFleetFull is the Code of the refusal of a host that would exceed MaxHosts.
const CodeFleetFull = "FleetFull"
