// Package yamllimit refuses parsed YAML documents whose values would take far more time or memory than their text
// suggests. Its errors name the line.
package yamllimit

import (
	"fmt"

	"github.com/dustin/go-humanize"
	"go.yaml.in/yaml/v4"
)

const (
	// maxAliasBytes limits how much the aliases of a document may add to its size.
	maxAliasBytes = 16 << 20
	// maxKeys limits the keys of a mapping, because the library compares each key with all the others.
	maxKeys = 1000
)

// CheckAliases returns an error if an alias is a part of its own value, or if the aliases stand for too much text.
// Code that follows aliases needs this check first.
func CheckAliases(document *yaml.Node) error {
	e := expansion{sizes: map[*yaml.Node]int{}}
	_, err := e.measure(document)
	return err
}

// expansion measures a document as if each alias were replaced by its value.
type expansion struct {
	sizes      map[*yaml.Node]int // of the nodes that have an anchor and have been measured, in bytes
	aliasBytes int
}

// measure returns about how many bytes a node has.
func (e *expansion) measure(node *yaml.Node) (int, error) {
	if node.Kind == yaml.AliasNode {
		// An anchor precedes its aliases, so its size is unknown only within its own value.
		size, ok := e.sizes[node.Alias]
		if !ok {
			return 0, fmt.Errorf("line %d: the alias *%s is a part of its own value", node.Line, node.Value)
		}

		e.aliasBytes += size
		if e.aliasBytes > maxAliasBytes {
			return 0, fmt.Errorf("line %d: the aliases stand for more than %s", node.Line, humanize.IBytes(maxAliasBytes))
		}
		return size, nil
	}

	size := len(node.Value) + 1
	for _, child := range node.Content {
		childSize, err := e.measure(child)
		if err != nil {
			return 0, err
		}
		size += childSize
	}

	if node.Anchor != "" {
		e.sizes[node] = size
	}
	return size, nil
}

// CheckKeys returns an error for the first repeated key at or below a node, or for a mapping with too many keys. Call it
// before Node.Decode, which reports every pair of equal keys. That takes gigabytes for a long list whose dashes are
// missing. The node's document must have passed CheckAliases.
func CheckKeys(node *yaml.Node) error {
	if node.Kind == yaml.AliasNode {
		return CheckKeys(node.Alias)
	}

	type key struct {
		kind yaml.Kind
		text string
	}
	lines := map[key]int{}
	for i, child := range node.Content {
		if node.Kind == yaml.MappingNode && i%2 == 0 {
			k := key{child.Kind, child.Value}
			if first, ok := lines[k]; ok {
				return fmt.Errorf("line %d: mapping key %.100q already defined at line %d", child.Line, child.Value, first)
			}
			if len(lines) == maxKeys {
				return fmt.Errorf("line %d: a mapping can have at most %d keys", child.Line, maxKeys)
			}
			lines[k] = child.Line
		}

		if err := CheckKeys(child); err != nil {
			return err
		}
	}
	return nil
}
