package fleet

// Stages of a gossip key rotation.
const (
	GossipKeySettled   = "Settled"   // every host uses one key
	GossipKeySpreading = "Spreading" // hosts receive the new key, but still encrypt with the old one
	GossipKeyRetiring  = "Retiring"  // hosts encrypt with the new key, but still accept the old one
)

// RotateGossipKeyRequest has no members.
type RotateGossipKeyRequest struct{}

// RotateGossipKeyResult identifies the key that is being distributed.
type RotateGossipKeyResult struct {
	Number int `json:"Number"`
}

// DescribeGossipKeyRequest has no members.
type DescribeGossipKeyRequest struct{}

// DescribeGossipKeyResult is the rotation status of the gossip key. The key itself is sent
// only to agents.
type DescribeGossipKeyResult struct {
	Number  int      `json:"Number"` // sequence number of the newest key; fleet init creates key 1
	Made    Instant  `json:"Made"`
	Stage   string   `json:"Stage"`
	Since   Instant  `json:"Since"`   // when this stage began
	Holding int      `json:"Holding"` // online hosts that have reached this stage
	Live    int      `json:"Live"`
	Behind  []string `json:"Behind,omitempty"` // names of online hosts that have not reached this stage; at most 100
	Next    Instant  `json:"Next"`             // latest time of the next automatic rotation
}
