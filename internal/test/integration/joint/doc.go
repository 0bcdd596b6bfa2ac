// Package joint tests joint commits against real databases, a node and agents. Package jointtest plays the application.
package joint
