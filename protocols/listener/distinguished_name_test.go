package listener

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"testing"
)

// The expected texts are those of Java's X500Principal.getName.
func TestDistinguishedNameIsThatOfKafka(t *testing.T) {
	type set = pkix.RelativeDistinguishedNameSET
	attribute := func(id ...int) func(any) set {
		return func(value any) set { return set{{Type: id, Value: value}} }
	}
	cn, c, o, ou := attribute(2, 5, 4, 3), attribute(2, 5, 4, 6), attribute(2, 5, 4, 10), attribute(2, 5, 4, 11)
	dc, email := attribute(0, 9, 2342, 19200300, 100, 1, 25), attribute(1, 2, 840, 113549, 1, 9, 1)
	ia5 := func(text string) asn1.RawValue { return asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte(text)} }

	for want, name := range map[string]pkix.RDNSequence{
		"CN=one,O=Acme,C=NL":                    {c("NL"), o("Acme"), cn("one")},
		"CN=two,DC=example,DC=com":              {dc(ia5("com")), dc(ia5("example")), cn("two")},
		"C=NL,O=Acme,CN=three":                  {cn("three"), o("Acme"), c("NL")},
		"CN=x,OU=b,OU=a":                        {ou("a"), ou("b"), cn("x")},
		"CN=a+OU=b":                             {append(cn("a"), ou("b")...)},
		"1.2.840.113549.1.9.1=#1603614062,CN=a": {cn("a"), email(ia5("a@b"))},
		`CN=\ a\,O\=b\+\#é c\ `:                 {cn(" a,O=b+#é c ")},
	} {
		der, err := asn1.Marshal(name)
		if err != nil {
			t.Fatal(err)
		}
		if got := distinguishedName(der); got != want {
			t.Errorf("the name: got %q, want %q", got, want)
		}
	}
}
