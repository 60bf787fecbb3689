package fleet

// This file has the API's requests and results for saved targets, which are named selections of hosts.

// PutTargetRequest creates or replaces a saved target.
type PutTargetRequest struct {
	Name        TargetName `json:"Name"`
	Description string     `json:"Description,omitempty"`
	NodeSet     string     `json:"NodeSet,omitempty"`
	Targets     []Target   `json:"Targets,omitempty"` // tag:KEY or tag-key
}

// DeleteTargetRequest deletes a saved target.
type DeleteTargetRequest struct {
	Name TargetName `json:"Name"`
}

// DeleteTargetResult has no members.
type DeleteTargetResult struct{}

// DescribeTargetsRequest asks for a page of saved targets, by name.
type DescribeTargetsRequest struct {
	Names      []string `json:"Names,omitempty"`      // an unknown name is an error
	MaxResults int      `json:"MaxResults,omitempty"` // 1 to 100
	NextToken  string   `json:"NextToken,omitempty"`
}

// DescribeTargetsResult is a page of saved targets.
type DescribeTargetsResult struct {
	Targets   []TargetView `json:"Targets"`
	NextToken string       `json:"NextToken,omitempty"`
}

// TargetView is the definition of a saved target. Use DescribeNodes to find the nodes that it selects.
// Clients refuse a saved target with a field that they do not know, so a new field needs omitempty.
type TargetView struct {
	Name        TargetName   `json:"Name"`
	Description string       `json:"Description,omitempty"`
	NodeSet     string       `json:"NodeSet,omitempty"`
	Targets     []Target     `json:"Targets,omitempty"`
	Operator    OperatorName `json:"Operator"`
	Modified    Instant      `json:"Modified"`
}

// ViewOf returns the API view of a saved target.
func ViewOf(t *SavedTarget) TargetView {
	return TargetView{
		Name: t.Name, Description: t.Description, NodeSet: t.NodeSet, Targets: t.Selectors, Operator: t.Operator,
		Modified: InstantOf(t.Modified),
	}
}
