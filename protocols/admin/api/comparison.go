package api

import (
	"fmt"
	"slices"
	"strings"
)

// DefinitionsComparison says how a cluster differs from a file, as the changes that remove the differences. It has no secrets.
type DefinitionsComparison struct {
	Changes []DefinitionsChange `json:"changes"`
	// Problems are the invalid parts of the file. If there are any, nothing is applied.
	Problems []ImportProblem `json:"problems"`
	// Warnings describe the parts of the file that have no effect or seem mistaken. They do not count as differences.
	Warnings []ImportProblem `json:"warnings"`
	// Unlisted are objects that only the cluster has, and that stay. Those with a command count as differences.
	Unlisted []UnlistedObject `json:"unlisted"`
	// Stops are the objects whose owners will lack a right that they need.
	Stops []ImportProblem `json:"stops,omitempty"`
	// Losses name each queue and topic whose stored messages a lower limit would discard, with their present number.
	Losses []string `json:"losses,omitempty"`
	// Confirmation is set if a change has a risk. Applying the changes then needs this value.
	Confirmation string `json:"confirmation,omitempty"`
}

// ChangeAction is what a DefinitionsChange does.
type ChangeAction string

// The actions.
const (
	ActionCreate ChangeAction = "create"
	ActionUpdate ChangeAction = "update"
	ActionDelete ChangeAction = "delete"
)

// DefinitionsChange is the creation, update or deletion of one object.
type DefinitionsChange struct {
	Action      ChangeAction            `json:"action"` // create, update or delete.
	Kind        string                  `json:"kind"`
	VHost       string                  `json:"vhost,omitempty"`
	Name        string                  `json:"name"`
	Differences []DefinitionsDifference `json:"differences,omitempty"` // Of an update.
	// Matches say what a policy or rules apply to once all changes are made.
	Matches []string `json:"matches,omitempty"`
	// Risk says why the change needs a confirmation, for example because it can discard messages.
	Risk string `json:"risk,omitempty"`
	// Impossible says why the change cannot be made in place. With any such change, nothing is applied.
	Impossible string `json:"impossible,omitempty"`

	Section string `json:"section,omitempty"` // Of the file that has the object.
	Index   int    `json:"index"`             // Of the object in that section.
}

// Object names the object of the change.
func (c *DefinitionsChange) Object() string { return DescribeObject(c.Kind, c.VHost, c.Name) }

// Summary lists the differences of an update in one line.
func (c *DefinitionsChange) Summary() string {
	parts := make([]string, len(c.Differences))
	for i, d := range c.Differences {
		parts[i] = d.String()
	}
	return strings.Join(parts, "; ")
}

// Refusal returns why the changes cannot be applied, or nil.
func (c *DefinitionsComparison) Refusal() error {
	problems := slices.Clone(c.Problems)
	for _, change := range c.Changes {
		if change.Impossible != "" {
			problems = append(problems, ImportProblem{Kind: change.Kind, VHost: change.VHost, Name: change.Name, Reason: change.Impossible})
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return DescribeProblems(problems)
}

// DefinitionsDifference is a field in which an object of the cluster differs from that of a file. The values are JSON texts, and
// never secrets. For a list, each added or removed element is a difference of its own, with only File or only Cluster
// set.
type DefinitionsDifference struct {
	Field   string `json:"field"`             // Such as priority, or definition.max-length.
	Cluster string `json:"cluster,omitempty"` // Empty if the cluster has no value.
	File    string `json:"file,omitempty"`    // Empty if the file has no value.

	// Restricts is set if the file adds a denial. It is not sent, because the risk of the change says so.
	Restricts bool `json:"-"`
}

// String describes the difference in one line.
func (d DefinitionsDifference) String() string {
	switch {
	case d.Cluster == "" && d.File == "":
		return d.Field + ": changes (secret)"
	case d.Cluster == "":
		return fmt.Sprintf("%s: + %s", d.Field, d.File)
	case d.File == "":
		return fmt.Sprintf("%s: - %s", d.Field, d.Cluster)
	}
	return fmt.Sprintf("%s: %s -> %s", d.Field, d.Cluster, d.File)
}

// UnlistedObject is an object that only the cluster has.
type UnlistedObject struct {
	Kind  string `json:"kind"`
	VHost string `json:"vhost,omitempty"`
	Name  string `json:"name"`
	// Prune is the value of prune that would delete the object. It is empty if the object is spared.
	Prune string `json:"prune,omitempty"`
	// Spared says why pruning does not delete the object.
	Spared string `json:"spared,omitempty"`
	// Command deletes a spared object that counts as a difference. It is empty for all other objects.
	Command string `json:"command,omitempty"`
	// More counts further objects of the kind, which are left out of the list.
	More int `json:"more,omitempty"`
}

// Object names the object, and says how many further ones it stands for.
func (u *UnlistedObject) Object() string {
	if u.More > 0 {
		return fmt.Sprintf("%s (and %d more of its kind)", DescribeObject(u.Kind, u.VHost, u.Name), u.More)
	}
	return DescribeObject(u.Kind, u.VHost, u.Name)
}
