package wire

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	amqp "github.com/Azure/go-amqp"
)

// compound returns a list, map or array whose count need not agree with its content.
func compound(code byte, count int, content ...[]byte) Value {
	b := slices.Concat(content...)
	return append(Value{code, byte(len(b) + 1), byte(count)}, b...)
}

func TestMessageCannotHideAUserID(t *testing.T) {
	fields := Append(nil, List{nil, []byte("admin")})
	section := func(kind Kind, v any) []byte { return Append(AppendKind(nil, kind), v) }

	for descriptor, prefix := range map[string][]byte{
		"a small number": AppendKind(nil, KindProperties),
		"a large number": {codeDescribed, codeUlong, 1, 0, 0, 0, 0, 0, 0, byte(KindProperties)},
		"a name":         Append([]byte{codeDescribed}, Symbol("amqp:properties:list")),
	} {
		forged := slices.Concat(prefix, fields)
		list := compound(codeList8, 1, []byte{codeNull}, forged)
		emptyArray := compound(codeArray8, 0, []byte{codeUbyte}, forged)
		next := section(KindSequence, List{forged})
		overlap := compound(codeList8, 1, []byte{codeBinary8, byte(len(next) - len(forged))})

		for place, payload := range map[string][]byte{
			"a list":                    section(KindValue, list),
			"a nested list":             section(KindValue, Map{{"k", List{list}}}),
			"a sequence":                section(KindSequence, list),
			"an empty array":            section(KindValue, emptyArray),
			"a binary of a later list":  slices.Concat(section(KindSequence, overlap), next),
			"an application's property": section(KindApplicationProperties, Map{{"k", emptyArray}}),
		} {
			// Azure's client shows that the payload is an attack. It does not know the names of sections.
			var theirs amqp.Message
			if err := theirs.UnmarshalBinary(payload); descriptor != "a name" &&
				(theirs.Properties == nil || string(theirs.Properties.UserID) != "admin") {
				t.Errorf("%s in %s: Azure's client got %+v and error %v, want the user-id admin",
					descriptor, place, theirs.Properties, err)
			}

			if err := new(Message).Parse(payload); !errors.Is(err, ErrDecode) {
				t.Errorf("%s in %s: Parse: got error %v, want ErrDecode", descriptor, place, err)
			}
			if IsBody(payload, 2) {
				t.Errorf("%s in %s: IsBody: got true, want false", descriptor, place)
			}
		}
	}
}

func TestBodiesThatHideNothingPass(t *testing.T) {
	var deep any
	for range 2 * MaxDepth {
		deep = List{deep}
	}
	message := []byte(Composite(KindProperties, nil, []byte("admin")))

	for name, body := range map[string]any{
		"deep lists":           deep,
		"a wrong count":        compound(codeList8, 0, []byte{codeNull}),
		"many values":          make(List, 2*MaxValues),
		"messages in a binary": Map{{"k", bytes.Repeat(message, 100_000)}, {"nulls", manyNulls}, {"empty", []string{}}},
	} {
		payload := Append(AppendKind(nil, KindValue), body)
		if err := new(Message).Parse(payload); err != nil || !IsBody(payload, 1) {
			t.Errorf("%s: got error %v and IsBody = %v, want no error and true", name, err, IsBody(payload, 1))
		}
	}
}

func TestIsBodyGivesUpOnALargeBodyOfManyValues(t *testing.T) {
	payload := Append(AppendKind(nil, KindValue), arraysOfNulls(boundedEffort.bytes))
	if err := new(Message).Parse(payload); err != nil || IsBody(payload, 1) {
		t.Errorf("got error %v and IsBody = %v, want no error and false", err, IsBody(payload, 1))
	}
}
