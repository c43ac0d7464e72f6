// Package catalogpb holds the protobuf schema of the catalog's commands and snapshots.
package catalogpb

import "github.com/trivium-mq/trivium/kernel"

// NewArguments converts arguments. A value of an unsupported type becomes null.
func NewArguments(args []kernel.Argument) (out []*Argument) {
	for _, a := range args {
		m := &Argument{Name: []byte(a.Name)}
		switch v := a.Value.(type) {
		case bool:
			m.Value = &Argument_Bool{Bool: v}
		case int64:
			m.Value = &Argument_Int{Int: v}
		case float64:
			m.Value = &Argument_Float{Float: v}
		case string:
			m.Value = &Argument_Text{Text: []byte(v)}
		case []byte:
			m.Value = &Argument_Bytes{Bytes: v}
		case kernel.Raw:
			m.Value = &Argument_Raw{Raw: []byte(v)}
		}
		out = append(out, m)
	}
	return out
}

// KernelArguments reverses NewArguments. An empty list gives nil.
func KernelArguments(args []*Argument) (out []kernel.Argument) {
	for _, m := range args {
		a := kernel.Argument{Name: string(m.Name)}
		switch v := m.Value.(type) {
		case *Argument_Bool:
			a.Value = v.Bool
		case *Argument_Int:
			a.Value = v.Int
		case *Argument_Float:
			a.Value = v.Float
		case *Argument_Text:
			a.Value = string(v.Text)
		case *Argument_Bytes:
			a.Value = v.Bytes
		case *Argument_Raw:
			a.Value = kernel.Raw(v.Raw)
		}
		out = append(out, a)
	}
	return out
}
