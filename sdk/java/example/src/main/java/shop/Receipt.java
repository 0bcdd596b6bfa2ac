package shop;

record Receipt(String to) {}
