package pmap

import "strings"

// tree is a Map without the type of its values.
type tree struct {
	root *node // nil: empty
	n    int
}

func (t tree) get(k string) (any, bool) {
	for n := t.root; n != nil; {
		i, found := n.search(k)
		if found {
			return n.items[i].val, true
		}
		if n.children == nil {
			break
		}
		n = n.children[i]
	}
	return nil, false
}

func (t tree) put(k string, v any) tree {
	e := entry{k, v}
	if t.root == nil {
		return tree{&node{items: []entry{e}}, 1}
	}
	s := t.root.put(e)
	if s.added {
		t.n++
	}
	t.root = s.left
	if s.right != nil {
		t.root = &node{[]entry{s.mid}, []*node{s.left, s.right}}
	}
	return t
}

func (t tree) remove(k string) tree {
	if t.root == nil {
		return t
	}

	root, found := t.root.remove(k)
	if !found {
		return t
	}

	if len(root.items) == 0 {
		if root.children == nil {
			return tree{}
		}
		root = root.children[0]
	}
	return tree{root, t.n - 1}
}

// walk calls fn for the entries whose key begins with prefix, in order, until fn returns false.
func (t tree) walk(prefix string, fn func(e *entry) bool) {
	switch {
	case t.root == nil:
	case prefix == "":
		t.root.walk("", fn)
	default:
		t.root.walk(prefix, func(e *entry) bool { return strings.HasPrefix(e.key, prefix) && fn(e) })
	}
}

func (t tree) hasPrefix(prefix string) bool {
	found := false
	t.walk(prefix, func(*entry) bool {
		found = true
		return false
	})
	return found
}
