package access

import "testing"

func TestScopedRolesCoverOnlyMatchingServices(t *testing.T) {
	roles, err := Parse("submit:bank-*, hotel", "register:mail", "operate")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		role Role
		name string
		want bool
	}{
		{Submit, "bank-a", true},
		{Submit, "hotel", true},
		{Register, "mail", true},
		{Read, "any", true},
		{Submit, "bank", false},
		{Submit, "hotel-b", false},
		{Submit, "mail", false},
		{Submit, "", false},
		{Register, "hotel", false},
		{Credential | ReadData | Admin, "mail", false},
	} {
		if got := roles.Covers(c.role, c.name); got != c.want {
			t.Errorf("%v for %q: %v", c.role, c.name, got)
		}
	}
}

// In particular, an empty scope must not grant access to every service.
func TestInvalidRolesAreRejected(t *testing.T) {
	for _, text := range []string{"", "root", "submit:", "submit:a,", "submit:*a", "submit:a*b", "submit:**", "submit:Bank", "read:a", "admin:a", "submit,read"} {
		if roles, err := Parse(text); err == nil {
			t.Errorf("%q parsed as %v, want an error", text, roles)
		}
	}
}
