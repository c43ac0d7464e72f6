package rest

import (
	"reflect"
	"strings"
	"sync"
)

var jsonFieldCache sync.Map // reflect.Type -> map[string][]int

// jsonFields returns the indexes of a struct's fields by their JSON names. t may be a pointer to the struct.
// Other types have no fields.
func jsonFields(t reflect.Type) map[string][]int {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	if cached, ok := jsonFieldCache.Load(t); ok {
		return cached.(map[string][]int)
	}

	indexes := map[string][]int{}
	for i := range t.NumField() {
		field := t.Field(i)
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
			indexes[name] = field.Index
		} else if field.Anonymous {
			for name, index := range jsonFields(field.Type) {
				if indexes[name] == nil {
					indexes[name] = append([]int{i}, index...)
				}
			}
		}
	}

	jsonFieldCache.Store(t, indexes)
	return indexes
}

// hasField reports whether a value of a type may have something at a path of JSON names.
func hasField(t reflect.Type, path []string) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if len(path) == 0 || t.Kind() == reflect.Map || t.Kind() == reflect.Interface {
		return true
	}

	index, ok := jsonFields(t)[path[0]]
	return ok && hasField(t.FieldByIndex(index).Type, path[1:])
}

// lookup returns the value at a path of JSON names within v, or the zero Value. It avoids
// encoding every row of a long list just to sort it.
func lookup(v reflect.Value, path []string) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}

	switch {
	case len(path) == 0:
		return v
	case v.Kind() == reflect.Map && v.Type().Key() == reflect.TypeFor[string]():
		return lookup(v.MapIndex(reflect.ValueOf(path[0])), path[1:])
	case v.Kind() == reflect.Struct:
		if index, ok := jsonFields(v.Type())[path[0]]; ok {
			field, _ := v.FieldByIndexErr(index) // zero within a nil embedded pointer
			return lookup(field, path[1:])
		}
	}
	return reflect.Value{}
}
