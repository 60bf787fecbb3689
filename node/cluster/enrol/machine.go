package enrol

// MachineFile records the machine that a host runs on.
const MachineFile = "machine.json"
