package users_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/control/users"
)

func TestParseOAuthBearer(t *testing.T) {
	for message, want := range map[string]users.OAuthBearer{
		"n,,\x01auth=Bearer t\x01\x01": {Token: "t"},
		"n,a=user@example.com,\x01host=server.example.com\x01port=143\x01auth=bearer t==\x01\x01": {Token: "t==", User: "user@example.com"},
		"y,a=shop:a=2Cb,\x01auth=Bearer t\x01\x01":                                                {Token: "t", User: "a,b", Tenant: "shop"},
		"n,,\x01auth=Bearer t\x01tenant=shop\x01\x01":                                             {Token: "t", Tenant: "shop"},

		"":                                 {},
		"\x01":                             {},
		"n,,\x01auth=Bearer t\x01":         {},
		"n,,\x01auth=Basic t\x01\x01":      {},
		"n,,\x01auth=\x01\x01":             {},
		"n,user,\x01auth=Bearer t\x01\x01": {},
		"p=tls-unique,,\x01auth=Bearer t\x01\x01": {},
	} {
		got, err := users.ParseOAuthBearer([]byte(message))
		if got != want || (err == nil) != (want.Token != "") {
			t.Errorf("ParseOAuthBearer(%q): got %+v, %v; want %+v", message, got, err, want)
		}
	}
}
