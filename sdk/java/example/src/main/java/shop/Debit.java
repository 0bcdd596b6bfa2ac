package shop;

record Debit(int account, long amount) {}
