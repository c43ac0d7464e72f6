package fieldtable

import (
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestObjectSurvivesConversionToArguments(t *testing.T) {
	given := map[string]any{"a": int64(1), "b": []any{"x", nil}, "c": map[string]any{"d": 1.5}}
	args, err := Object(given).Arguments()
	if err != nil {
		t.Fatal(err)
	}
	if got := ObjectOf(args); !reflect.DeepEqual(got, given) {
		t.Errorf("arguments come back as %v, want %v", got, given)
	}
}

func TestDeeplyNestedObjectIsRefused(t *testing.T) {
	deep := map[string]any{}
	for range 100 {
		deep = map[string]any{"a": deep}
	}
	if _, err := Object(deep).Arguments(); kernel.CodeOf(err) != kernel.CodeInvalid {
		t.Errorf("100 levels: error %v, want CodeInvalid", err)
	}
}
