package main

import (
	"context"
	"fmt"
	"slices"
)

const (
	tpccWarehouses = 16
	tpccDistricts  = 10
	tpccItems      = 1000
	// tpccCustomers is the number of a district's customers, and of its first orders.
	tpccCustomers = 21
	// tpccNames is the number of last names, so that three customers of a district share each.
	tpccNames = tpccCustomers / 3
	// tpccDelivered is how many of a district's first orders have been delivered.
	tpccDelivered = 14
)

// In tpccSchema, amounts are in cents. history has a primary key because a sharded table needs one.
const tpccSchema = `
create table item (i_id int primary key, i_price int, i_name text, i_data text);
create table warehouse (w_id int primary key, w_tax int default 10, w_ytd bigint default 0,
	w_name text default 'warehouse', w_address text default repeat('w', 60));
create table district (d_w_id int, d_id int, d_tax int, d_ytd bigint, d_next_o_id int, d_name text, d_address text,
	primary key (d_w_id, d_id));
create table customer (c_w_id int, c_d_id int, c_id int, c_first text, c_last text, c_discount int, c_balance bigint,
	c_ytd_payment bigint, c_payment_cnt int, c_delivery_cnt int, c_data text, primary key (c_w_id, c_d_id, c_id));
create table history (h_w_id int, h_d_id int, h_c_w_id int, h_c_d_id int, h_c_id int, h_payment int, h_amount int,
	h_date timestamptz, primary key (h_w_id, h_c_w_id, h_c_d_id, h_c_id, h_payment));
create table orders (o_w_id int, o_d_id int, o_id int, o_c_id int, o_carrier_id int, o_ol_cnt int,
	o_entry_d timestamptz, primary key (o_w_id, o_d_id, o_id));
create table new_order (no_w_id int, no_d_id int, no_o_id int, primary key (no_w_id, no_d_id, no_o_id));
create table order_line (ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int, ol_supply_w_id int,
	ol_quantity int, ol_amount int, ol_delivery_d timestamptz, ol_dist_info text,
	primary key (ol_w_id, ol_d_id, ol_o_id, ol_number));
create table stock (s_w_id int, s_i_id int, s_quantity int, s_ytd int, s_order_cnt int, s_dist_info text, s_data text,
	primary key (s_w_id, s_i_id));

create index on customer (c_w_id, c_d_id, c_last, c_first);
create index on orders (o_w_id, o_d_id, o_c_id, o_id)`

// tpccViolations count what breaks TPC-C's first four consistency conditions, and two sums that span warehouses.
var tpccViolations = []string{
	`select count(*) from warehouse where w_ytd <> (select sum(d_ytd) from district where d_w_id = w_id)`,
	`select count(*) from district
		where d_next_o_id - 1 <> (select max(o_id) from orders where o_w_id = d_w_id and o_d_id = d_id)
		or d_next_o_id - 1 <> (select max(no_o_id) from new_order where no_w_id = d_w_id and no_d_id = d_id)`,
	`select count(*) from (select from new_order group by no_w_id, no_d_id
		having max(no_o_id) - min(no_o_id) + 1 <> count(*)) gaps`,
	`select count(*) from district
		where (select sum(o_ol_cnt) from orders where o_w_id = d_w_id and o_d_id = d_id)
		<> (select count(*) from order_line where ol_w_id = d_w_id and ol_d_id = d_id)`,
	`select (select sum(w_ytd) from warehouse) - (select sum(c_ytd_payment) from customer)`,
	`select (select sum(w_ytd) from warehouse) - (select sum(h_amount) from history)`,
	fmt.Sprintf(`select (select sum(s_ytd) from stock) - (select sum(ol_quantity) from order_line where ol_o_id > %d)`,
		tpccCustomers),
}

// tpcc has the five transactions of TPC-C in their mix, on far smaller tables and without pauses. Any client serves
// any warehouse, as the connections of a pool do.
func tpcc() application {
	w := tablesOf(tpccSchema)
	w.name, w.references = "tpcc", []string{"item"}
	w.tables = []table{
		{"warehouse", "w_id", "w_id"}, {name: "district", shardBy: "d_w_id"}, {name: "customer", shardBy: "c_w_id"},
		{name: "history", shardBy: "h_w_id"}, {name: "orders", shardBy: "o_w_id"}, {name: "stock", shardBy: "s_w_id"},
		{name: "new_order", shardBy: "no_w_id"}, {name: "order_line", shardBy: "ol_w_id"},
	}
	w.invariant = append([]string{"select 0"}, tpccViolations...)
	return application{
		workload: w, root: w.tables[0], keys: tpccWarehouses, fill: tpccRows(), perTurn: 500,
		requests: func(keys []int) []keyedRequest {
			all := warehouses(keys)
			return []keyedRequest{{10, all.newOrder}, {10, all.payment}, {1, orderStatus}, {1, delivery}, {1, stockLevel}}
		},
	}
}

func tpccRows() []string {
	return []string{
		fmt.Sprintf(`insert into item select i, 100 + i, 'item ' || i, md5(i::text) from generate_series(1, %d) i`,
			tpccItems),
		fmt.Sprintf(`insert into stock select w_id, i, 10 + i %% 91, 0, 0, repeat('s', 240), md5(i::text)
			from warehouse, generate_series(1, %d) i`, tpccItems),
		fmt.Sprintf(`insert into district select w_id, d, 10, 0, %d, 'district', repeat('d', 60)
			from warehouse, generate_series(1, %d) d`, tpccCustomers+1, tpccDistricts),
		fmt.Sprintf(`insert into customer select d_w_id, d_id, c, 'first ' || c, 'last ' || 1 + c %% %d, 5, 0, 0, 0, 0,
			repeat('c', 400) from district, generate_series(1, %d) c`, tpccNames, tpccCustomers),
		fmt.Sprintf(`insert into orders select c_w_id, c_d_id, c_id, c_id, case when c_id <= %d then 1 end,
			5 + c_id %% 11, now() from customer`, tpccDelivered),
		`insert into new_order select o_w_id, o_d_id, o_id from orders where o_carrier_id is null`,
		fmt.Sprintf(`insert into order_line select o_w_id, o_d_id, o_id, n, 1 + (37 * o_id + 61 * n) %% %d, o_w_id, 5, 500,
			null, repeat('l', 24) from orders, generate_series(1, 15) n where n <= o_ol_cnt`, tpccItems),
	}
}

// warehouses are the ids of all.
type warehouses []int

// remote returns another warehouse than home in so many percent of the calls, and otherwise home.
func (all warehouses) remote(c *client, home, percent int) int {
	if c.draw(100) > percent {
		return home
	}
	return all[(slices.Index(all, home)+c.draw(len(all)-1))%len(all)]
}

// newOrder takes its items in the order of their ids, which avoids deadlocks. One order in a hundred is rolled back.
func (all warehouses) newOrder(ctx context.Context, c *client, w int) {
	d, customer := c.draw(tpccDistricts), c.draw(tpccCustomers)
	items := c.random.Perm(tpccItems)[:4+c.draw(11)]
	slices.Sort(items)
	c.ask(ctx, "begin")
	c.ask(ctx, "select w_tax from warehouse where w_id = $1", w)
	c.ask(ctx, "select c_discount, c_last from customer where c_w_id = $1 and c_d_id = $2 and c_id = $3", w, d, customer)
	order := c.askID(ctx, "select d_next_o_id, d_tax from district where d_w_id = $1 and d_id = $2 for update", w, d)
	c.ask(ctx, "update district set d_next_o_id = d_next_o_id + 1 where d_w_id = $1 and d_id = $2", w, d)
	c.ask(ctx, "insert into orders values ($1, $2, $3, $4, null, $5, now())", w, d, order, customer, len(items))
	c.ask(ctx, "insert into new_order values ($1, $2, $3)", w, d, order)
	for n, index := range items {
		item, supplier, quantity := index+1, all.remote(c, w, 1), c.draw(10)
		price := c.askID(ctx, "select i_price, i_name, i_data from item where i_id = $1", item)
		left := c.askID(ctx, `select s_quantity, s_dist_info, s_data from stock where s_w_id = $1 and s_i_id = $2
			for update`, supplier, item) - quantity
		if left < 10 {
			left += 91
		}
		c.ask(ctx, `update stock set s_quantity = $3, s_ytd = s_ytd + $4, s_order_cnt = s_order_cnt + 1
			where s_w_id = $1 and s_i_id = $2`, supplier, item, left, quantity)
		c.ask(ctx, "insert into order_line values ($1, $2, $3, $4, $5, $6, $7, $8, null, $9)",
			w, d, order, n+1, item, supplier, quantity, quantity*price, "the district's own notes")
	}
	if c.draw(100) == 1 {
		c.ask(ctx, "rollback")
	} else {
		c.ask(ctx, "commit")
	}
}

func (all warehouses) payment(ctx context.Context, c *client, w int) {
	d, amount := c.draw(tpccDistricts), c.draw(500_000)
	customerW, customerD := all.remote(c, w, 15), d
	if customerW != w {
		customerD = c.draw(tpccDistricts)
	}
	c.ask(ctx, "begin")
	c.ask(ctx, "update warehouse set w_ytd = w_ytd + $2 where w_id = $1", w, amount)
	c.ask(ctx, "select w_name, w_address from warehouse where w_id = $1", w)
	c.ask(ctx, "update district set d_ytd = d_ytd + $3 where d_w_id = $1 and d_id = $2", w, d, amount)
	c.ask(ctx, "select d_name, d_address from district where d_w_id = $1 and d_id = $2", w, d)
	customer := findCustomer(ctx, c, customerW, customerD)
	payments := c.askID(ctx, `select c_payment_cnt, c_first, c_last, c_balance from customer
		where c_w_id = $1 and c_d_id = $2 and c_id = $3 for update`, customerW, customerD, customer)
	c.ask(ctx, `update customer set c_balance = c_balance - $4, c_ytd_payment = c_ytd_payment + $4, c_payment_cnt = $5
		where c_w_id = $1 and c_d_id = $2 and c_id = $3`, customerW, customerD, customer, amount, payments+1)
	c.ask(ctx, "insert into history values ($1, $2, $3, $4, $5, $6, $7, now())",
		w, d, customerW, customerD, customer, payments+1, amount)
	c.ask(ctx, "commit")
}

// findCustomer looks six customers in ten up by their last name.
func findCustomer(ctx context.Context, c *client, w, d int) int {
	if c.draw(10) > 6 {
		return c.draw(tpccCustomers)
	}
	named := c.askIDs(ctx, "select c_id from customer where c_w_id = $1 and c_d_id = $2 and c_last = $3 order by c_first",
		w, d, fmt.Sprint("last ", c.draw(tpccNames)))
	if len(named) == 0 {
		return 0 // the caller's next statement fails
	}
	return named[len(named)/2]
}

func orderStatus(ctx context.Context, c *client, w int) {
	d := c.draw(tpccDistricts)
	c.ask(ctx, "begin")
	customer := findCustomer(ctx, c, w, d)
	c.ask(ctx, "select c_balance, c_first, c_last from customer where c_w_id = $1 and c_d_id = $2 and c_id = $3",
		w, d, customer)
	order := c.askID(ctx, `select o_id, o_carrier_id, o_entry_d from orders
		where o_w_id = $1 and o_d_id = $2 and o_c_id = $3 order by o_id desc limit 1`, w, d, customer)
	c.ask(ctx, `select ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d from order_line
		where ol_w_id = $1 and ol_d_id = $2 and ol_o_id = $3`, w, d, order)
	c.ask(ctx, "commit")
}

func delivery(ctx context.Context, c *client, w int) {
	carrier := c.draw(10)
	c.ask(ctx, "begin")
	for d := 1; d <= tpccDistricts; d++ {
		oldest := c.askIDs(ctx, `select no_o_id from new_order where no_w_id = $1 and no_d_id = $2
			order by no_o_id limit 1 for update`, w, d)
		if len(oldest) == 0 {
			continue
		}
		order := oldest[0]
		c.ask(ctx, "delete from new_order where no_w_id = $1 and no_d_id = $2 and no_o_id = $3", w, d, order)
		customer := c.askID(ctx, "select o_c_id from orders where o_w_id = $1 and o_d_id = $2 and o_id = $3", w, d, order)
		c.ask(ctx, "update orders set o_carrier_id = $4 where o_w_id = $1 and o_d_id = $2 and o_id = $3",
			w, d, order, carrier)
		c.ask(ctx, "update order_line set ol_delivery_d = now() where ol_w_id = $1 and ol_d_id = $2 and ol_o_id = $3",
			w, d, order)
		total := c.askID(ctx, "select sum(ol_amount) from order_line where ol_w_id = $1 and ol_d_id = $2 and ol_o_id = $3",
			w, d, order)
		c.ask(ctx, `update customer set c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1
			where c_w_id = $1 and c_d_id = $2 and c_id = $3`, w, d, customer, total)
	}
	c.ask(ctx, "commit")
}

func stockLevel(ctx context.Context, c *client, w int) {
	d := c.draw(tpccDistricts)
	c.ask(ctx, "begin")
	next := c.askID(ctx, "select d_next_o_id from district where d_w_id = $1 and d_id = $2", w, d)
	c.ask(ctx, `select count(distinct s_i_id) from order_line join stock on s_w_id = ol_w_id and s_i_id = ol_i_id
		where ol_w_id = $1 and ol_d_id = $2 and ol_o_id >= $3 and s_quantity < $4`, w, d, next-20, 9+c.draw(11))
	c.ask(ctx, "commit")
}
