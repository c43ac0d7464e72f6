package problem

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// DefinitionsFile is the kind of problem about the setting definitions.file.
const DefinitionsFile Kind = "definitions_file"

// DefinitionsOutcome is what became of a node's definitions file. The node stores it as JSON in the catalog, so that
// every node can report it.
type DefinitionsOutcome struct {
	File     string   `json:"file"`
	Refusal  string   `json:"refusal,omitempty"`  // why the node serves without the file
	Warnings []string `json:"warnings,omitempty"` // unknown fields, and differences that an import leaves
}

// DefinitionsMark returns the name of the mark that has the DefinitionsOutcome of a node; see topology.Service.Mark.
func DefinitionsMark(node string) string { return "definitions.outcome." + node }

// ofDefinitions returns the definitions files that were refused, and those that differ from the cluster.
func (s *Service) ofDefinitions(context.Context) (list []Problem) {
	for _, node := range s.broker.Status.NodeNames() {
		var outcome DefinitionsOutcome
		if json.Unmarshal(s.broker.Topology.Mark(DefinitionsMark(node)), &outcome) != nil {
			continue
		}

		p := Problem{Kind: DefinitionsFile, Node: node, Name: outcome.File, Object: Object{NodeObject, node}}
		switch {
		case outcome.Refusal != "":
			p.Severity = Error
			p.Title = "The definitions file was not imported"
			p.Message = fmt.Sprintf("The node serves without it: %s.", outcome.Refusal)
			p.Advice = "Correct the file and restart the node. `trivium definitions import --dry-run FILE` lists all its problems."
		case len(outcome.Warnings) > 0:
			p.Severity = Warning
			p.Title = "Parts of the definitions file have no effect"
			p.Message = fmt.Sprintf("In %s, %s.", outcome.File, strings.Join(outcome.Warnings, ". Also, "))
			p.Advice = "Correct the file and restart the node. " +
				"If the file is right and the cluster differs, make the changes with `trivium definitions apply FILE`."
		default:
			continue
		}

		isRepeated := slices.ContainsFunc(list, func(other Problem) bool {
			return p.Severity == Warning && other.Message == p.Message
		})
		if !isRepeated { // the nodes of a cluster usually have the same file
			list = append(list, p)
		}
	}
	return list
}
